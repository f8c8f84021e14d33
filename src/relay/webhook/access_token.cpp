#include "relay/webhook/access_token.hpp"

#include "relay/webhook/json_members.hpp"
#include "relay/webhook/signature.hpp"
#include "relay/webhook/url.hpp"

namespace outbox::webhook {

namespace {

using namespace std::chrono_literals;

constexpr std::size_t max_token_size = 16'384;
constexpr std::chrono::seconds longest_token_use = 24h;

// The margin covers the time that a request takes to arrive. Without a valid lifetime, a 401 ends the token.
transport::Clock::duration time_of_use(const std::string &expires_in)
{
    const auto lifetime = relay::whole_number_of(expires_in.substr(0, expires_in.find('.')), longest_token_use.count());
    const std::chrono::milliseconds whole = lifetime ? std::chrono::seconds(*lifetime) : longest_token_use;
    return std::max<std::chrono::milliseconds>(whole - std::min<std::chrono::milliseconds>(whole / 5, 1min), 1s);
}

} // namespace

transport::HttpRequest make_token_request(const Credentials &credentials, std::chrono::milliseconds timeout)
{
    const Auth &auth = credentials.auth;
    std::string form = "grant_type=client_credentials";
    if (!auth.scope.empty())
        form.append("&scope=").append(url_component(auth.scope));
    if (!auth.audience.empty())
        form.append("&audience=").append(url_component(auth.audience));
    transport::HttpRequest request{
        .url = encoded_url(auth.token_url),
        .headers = {"authorization: Basic " +
                        base64(url_component(auth.client_id) + ":" + url_component(auth.client_secret)),
                    "content-type: application/x-www-form-urlencoded", "accept: application/json"},
        .body = std::make_shared<const std::string>(std::move(form)),
        .timeout = timeout,
        .needs_body = true,
        .identity = credentials.identity};
    request.identity->pool += " tokens";
    return request;
}

TokenAnswer read_token(const transport::HttpResponse &response, transport::Clock::time_point now)
{
    std::map<std::string, std::string> members = json_members(response.excerpt);
    const auto failure = [](const std::string &cause) {
        return TokenAnswer{nullptr, "could not get an access token: " + cause};
    };
    if (const std::string &code = members["error"];
        relay::is_one_of(code, {"access_denied", "invalid_client", "invalid_grant", "invalid_request", "invalid_scope",
                                "invalid_target", "unauthorized_client", "unsupported_grant_type"}))
        return failure("HTTP status " + std::to_string(response.status) + ", " + code);
    if (!response.succeeded())
        return failure(response.problem());
    const std::string &text = members["access_token"];
    if (text.empty() || text == "null")
        return failure("the response is not a JSON object with an access_token");
    if (text.size() > max_token_size || !std::ranges::all_of(text, [](char c) { return c > ' ' && c <= '~'; }))
        return failure("the access_token does not fit into a header");
    if (!relay::is_one_of(relay::lowercase(members["token_type"]), {"", "bearer"}))
        return failure("the token_type is not Bearer");
    return {std::make_shared<AccessToken>(AccessToken{text, now, now + time_of_use(members["expires_in"])})};
}

void redact_token(std::string &excerpt, const AccessToken &token)
{
    constexpr std::size_t enough_to_recognize = 8;
    if (const std::size_t begin = excerpt.find(token.text.substr(0, enough_to_recognize)); begin != std::string::npos)
        excerpt.erase(begin).append("[redacted]");
}

} // namespace outbox::webhook
