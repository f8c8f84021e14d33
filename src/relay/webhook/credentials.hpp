// The options "auth" and "ca" of a webhook. Errors quote no value. Plain C++.
#pragma once

#include "relay/webhook/webhook_options.hpp"
#include "transport/http/http_client.hpp"

namespace outbox::webhook {

struct Auth {
    // OAuth2 client credentials.
    std::string token_url;
    std::string client_id;
    std::string client_secret;
    std::string scope;
    std::string audience;
    std::vector<std::pair<std::string, std::string>> parameters; // further ones of the token request
    // In PEM.
    std::string certificate;
    std::string key;

    bool uses_tokens() const { return !token_url.empty(); }
};

struct Credentials {
    Auth auth;
    transport::HttpIdentity identity; // its pool is different for each webhook, and changes with the credentials
    std::chrono::sys_seconds certificate_expires;
};

// All throw OptionError. The checks parse certificates, which the worker repeats only to explain a failure.
Auth parse_auth(const std::vector<relay::Option> &members);
void check_credentials(const Auth &auth, const std::string &url, const Options &options);
void check_pem(const Auth &auth, const std::string &ca);

// Null if the webhook has neither option.
std::shared_ptr<const Credentials> make_credentials(std::int64_t webhook, Auth auth, const Options &options);

} // namespace outbox::webhook
