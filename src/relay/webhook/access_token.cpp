#include "relay/webhook/access_token.hpp"

#include "relay/webhook/signature.hpp"
#include "relay/webhook/url.hpp"

#include <charconv>
#include <map>

namespace outbox::webhook {

namespace {

using namespace std::chrono_literals;

constexpr std::size_t max_token_size = 16'384;
constexpr std::chrono::seconds longest_token_use = 24h;

// Takes a JSON string whose opening quote is already gone. A token is visible ASCII, so an escape for anything else
// only has to become a character that read_token() refuses.
std::string take_json_string(std::string_view &json)
{
    const auto take = [&](std::size_t size) {
        return std::exchange(json, json.substr(std::min(size, json.size()))).substr(0, size);
    };
    std::string text;
    for (std::string_view next = take(1); !next.empty() && next != "\""; next = take(1)) {
        if (next != "\\") {
            text += next;
        } else if (next = take(1); next != "u") {
            text += relay::is_one_of(next, {"/", "\\", "\""}) ? next : " ";
        } else {
            const std::string_view digits = take(4);
            unsigned code = ' ';
            std::from_chars(digits.data(), digits.data() + digits.size(), code, 16);
            text += static_cast<char>(std::min(code, 0x7FU));
        }
    }
    return text;
}

// The strings and numbers among the members of a JSON object. The server's parser would need a transaction.
std::map<std::string, std::string> scalar_members(std::string_view json)
{
    std::map<std::string, std::string> members;
    std::string name;
    bool is_value = false;
    for (int depth = 0; !json.empty();) {
        const char c = std::exchange(json, json.substr(1)).front();
        depth += (c == '{' || c == '[') - (c == '}' || c == ']');
        const std::string text = c == '"' ? take_json_string(json) : std::string(1, c);
        if (depth != 1)
            continue;
        if (c == ':' || c == ',')
            is_value = c == ':';
        else if (c == '"')
            (is_value ? members[name] : name) = text;
        else if (is_value && c > ' ')
            members[name] += c;
    }
    return members;
}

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
    std::map<std::string, std::string> members = scalar_members(response.excerpt);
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
