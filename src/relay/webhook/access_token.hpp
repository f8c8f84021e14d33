// The client credentials grant of OAuth2 (RFC 6749, section 4.4). Plain C++.
//
// A token lives only in the worker's memory. Of a refusal, only the status, the code and the reason are stored or
// logged, and the secrets that they may repeat are removed first.
#pragma once

#include "relay/webhook/credentials.hpp"

namespace outbox::webhook {

struct AccessToken {
    std::string text;
    transport::Clock::time_point received_at;
    transport::Clock::time_point renew_at;
};

transport::HttpRequest make_token_request(const Credentials &credentials, std::chrono::milliseconds timeout);

struct TokenAnswer {
    std::shared_ptr<const AccessToken> token; // null: there is a problem
    std::string problem{};
};
TokenAnswer read_token(const Auth &auth, const transport::HttpResponse &response, transport::Clock::time_point now);

// A receiver may quote the token that it refuses, and the excerpt may end in the middle of it.
void redact_token(std::string &excerpt, const AccessToken &token);

} // namespace outbox::webhook
