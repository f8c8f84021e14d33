// The client credentials grant of OAuth2 (RFC 6749, section 4.4). Plain C++.
//
// A token lives only in the worker's memory. Of a refusal, only the status and a standard error code are stored or
// logged, because any other text of the server may repeat a secret that it was sent.
#pragma once

#include "relay/webhook/credentials.hpp"

namespace outbox::webhook {

struct AccessToken {
    std::string text;
    transport::Clock::time_point received_at;
    transport::Clock::time_point renew_at;
};

// With neither a token nor a problem, the next request is due immediately.
struct TokenAnswer {
    std::shared_ptr<AccessToken> token;
    std::string problem{};
};

// Asks for tokens, one request at a time. Servers take the client's credentials by HTTP Basic or in the body, and may
// refuse a request that has both. They agree on no error code for the wrong place. So a refusal is followed by one try
// in the other place, and the place that has worked comes first from then on.
class TokenClient {
  public:
    transport::HttpRequest request(const Credentials &credentials, std::chrono::milliseconds timeout) const;
    TokenAnswer take(const transport::HttpResponse &response, transport::Clock::time_point now);

  private:
    bool uses_body_ = false;
    std::string first_refusal_; // while the other place is tried
};

// A receiver may quote the token that it refuses, and the excerpt may end in the middle of it.
void redact_token(std::string &excerpt, const AccessToken &token);

} // namespace outbox::webhook
