#include "relay/webhook/access_token.hpp"

#include "base/json_reader.hpp"
#include "relay/webhook/signature.hpp"
#include "relay/webhook/url.hpp"

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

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

std::string basic_login(const Auth &auth)
{
    return base64(url_component(auth.client_id) + ":" + url_component(auth.client_secret));
}

// A JSON null if it is something else, such as the error page of a proxy.
JsonValue body_of(const transport::HttpResponse &response)
try {
    return read_json_response(response.excerpt);
} catch (const JsonError &) {
    return {};
}

// Of RFC 6749, and invalid_target of RFC 8707.
bool is_standard_error(std::string_view code)
{
    return relay::is_one_of(code, {"access_denied", "invalid_client", "invalid_grant", "invalid_request",
                                   "invalid_scope", "invalid_target", "server_error", "temporarily_unavailable",
                                   "unauthorized_client", "unsupported_grant_type"});
}

TokenAnswer read_token(const transport::HttpResponse &response, const JsonValue &body, transport::Clock::time_point now)
{
    const auto failure = [](const std::string &cause) { return TokenAnswer{nullptr, cause}; };
    const std::string &text = body["access_token"].text;
    if (!response.error.empty())
        return failure(response.error);
    if (!response.succeeded() || text.empty()) {
        const std::string status = "HTTP status " + std::to_string(response.status);
        if (const std::string &code = body["error"].text; is_standard_error(code))
            return failure(status + ", " + code);
        return failure(response.succeeded() ? "the response is not a JSON object with an access_token" : status);
    }
    if (text.size() > max_token_size || !std::ranges::all_of(text, [](char c) { return c > ' ' && c <= '~'; }))
        return failure("the access_token does not fit into a header");
    // Servers have many names for a bearer token, so only the types that are known to be something else are refused.
    if (relay::is_one_of(relay::lowercase(body["token_type"].text), {"dpop", "mac", "n_a", "pop"}))
        return failure("the token_type is not Bearer");
    return {std::make_shared<AccessToken>(AccessToken{text, now, now + time_of_use(body["expires_in"].text)})};
}

// Some servers refuse under status 200. One that objects to the scope or the resource has found the credentials.
bool may_refuse_login(const transport::HttpResponse &response, const JsonValue &error)
{
    if (response.retry_after > 0s || relay::is_one_of(error.text, {"invalid_scope", "invalid_target"}))
        return false;
    constexpr std::array refusals{400, 401, 403, 422};
    return response.succeeded() ? !error.text.empty() || !error.children.empty()
                                : std::ranges::count(refusals, response.status) > 0;
}

} // namespace

transport::HttpRequest TokenClient::request(const Credentials &credentials, std::chrono::milliseconds timeout) const
{
    const Auth &auth = credentials.auth;
    std::string form = "grant_type=client_credentials";
    const auto add = [&](std::string_view name, const std::string &value) {
        if (!value.empty())
            form.append("&").append(name).append("=").append(url_component(value));
    };
    add("scope", auth.scope);
    add("audience", auth.audience);
    for (const auto &[name, value] : auth.parameters)
        add(name, value);
    std::vector<std::string> headers{"content-type: application/x-www-form-urlencoded", "accept: application/json"};
    if (uses_body_) {
        add("client_id", auth.client_id);
        add("client_secret", auth.client_secret);
    } else {
        headers.insert(headers.begin(), "authorization: Basic " + basic_login(auth));
    }
    transport::HttpRequest request{.url = encoded_url(auth.token_url),
                                   .headers = std::move(headers),
                                   .body = std::make_shared<const std::string>(std::move(form)),
                                   .timeout = timeout,
                                   .needs_body = true,
                                   .identity = credentials.identity};
    request.identity->pool += " tokens";
    return request;
}

TokenAnswer TokenClient::take(const transport::HttpResponse &response, transport::Clock::time_point now)
{
    const JsonValue body = body_of(response);
    TokenAnswer answer = read_token(response, body, now);
    std::string problem = std::exchange(first_refusal_, {});
    if (answer.token)
        return answer;
    if (!problem.empty()) {
        if (problem != answer.problem)
            problem.append(uses_body_ ? "; with the credentials in the body: " : "; with HTTP Basic: ")
                .append(answer.problem);
        uses_body_ = !uses_body_;
    } else if (may_refuse_login(response, body["error"])) {
        first_refusal_ = std::move(answer.problem);
        uses_body_ = !uses_body_;
        return {};
    } else {
        problem = std::move(answer.problem);
    }
    return {nullptr, "could not get an access token: " + problem};
}

void redact_token(std::string &excerpt, const AccessToken &token)
{
    constexpr std::size_t enough_to_recognize = 8;
    if (const std::size_t begin = excerpt.find(token.text.substr(0, enough_to_recognize)); begin != std::string::npos)
        excerpt.erase(begin).append("[redacted]");
}

} // namespace outbox::webhook
