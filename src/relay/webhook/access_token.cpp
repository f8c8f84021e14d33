#include "relay/webhook/access_token.hpp"

#include "relay/webhook/json_members.hpp"
#include "relay/webhook/signature.hpp"
#include "relay/webhook/url.hpp"

#include <algorithm>
#include <charconv>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace outbox::webhook {

namespace {

// Makes a peer's explanation safe to show, although it may quote a secret that it was sent.

constexpr std::size_t recognizable_run = 4;
constexpr std::size_t longest_explanation = 300;

// Also decodes what was encoded repeatedly. A % without two digits stays.
std::string fully_decoded(std::string_view text)
{
    std::string decoded;
    for (const char next : text) {
        decoded += next;
        while (decoded.size() >= 3 && decoded[decoded.size() - 3] == '%') {
            const char *end = decoded.data() + decoded.size();
            unsigned char byte = 0;
            if (std::from_chars(end - 2, end, byte, 16).ptr != end)
                break;
            decoded.resize(decoded.size() - 2);
            decoded.back() = static_cast<char>(byte);
        }
    }
    return decoded;
}

// A run of other characters becomes one question mark, so that their encoding does not matter.
std::string as_ascii_line(std::string_view text)
{
    std::string line;
    for (const unsigned char byte : fully_decoded(text)) {
        const char shown = byte > '~' ? '?' : std::max(static_cast<char>(byte), ' ');
        if ((shown != '?' && shown != ' ') || !line.ends_with(shown))
            line += shown;
    }
    return line;
}

// A form has + for a space, and base64url has - and _ for + and /. Servers also quote in another case.
std::string in_one_alphabet(std::string text)
{
    std::ranges::replace(text, ' ', '+');
    std::ranges::replace(text, '-', '+');
    std::ranges::replace(text, '_', '/');
    return relay::lowercase(std::move(text));
}

// Which characters of the line belong to a run of a secret. The time is linear in the size of the secrets.
std::vector<bool> secret_places(const std::string &line, const std::vector<std::string> &secrets)
{
    const std::string text = in_one_alphabet(line);
    std::unordered_map<std::string_view, std::vector<std::size_t>> runs;
    for (std::size_t size = 1; size <= recognizable_run; ++size)
        for (std::size_t at = 0; at + size <= text.size(); ++at)
            runs[std::string_view(text).substr(at, size)].push_back(at);
    std::vector<bool> places(text.size());
    for (const std::string &given : secrets) {
        const std::string secret = in_one_alphabet(as_ascii_line(given));
        const std::size_t size = std::min(recognizable_run, secret.size());
        for (std::size_t at = 0; at + size <= secret.size(); ++at)
            if (const auto found = runs.extract(std::string_view(secret).substr(at, size)))
                for (const std::size_t place : found.mapped())
                    std::fill_n(places.begin() + static_cast<std::ptrdiff_t>(place), size, true);
    }
    return places;
}

// The start of the text, percent-decoded, as one line of printable ASCII. Each word that has a part in four consecutive
// characters of a secret becomes "[redacted]", so a shortened or partly masked quotation is hidden too.
std::string without_secrets(std::string_view text, const std::vector<std::string> &secrets)
{
    const std::string whole = as_ascii_line(text);
    const std::vector<bool> is_secret = secret_places(whole.substr(0, longest_explanation + recognizable_run), secrets);
    const std::string_view line = std::string_view(whole).substr(0, longest_explanation);
    constexpr std::string_view mark = "[redacted]";
    std::string shown;
    for (std::size_t begin = 0, end = 0; begin < line.size(); begin = end + 1) {
        bool hides = false;
        for (end = begin; end < line.size() && line[end] != ' '; ++end)
            hides |= is_secret[end] || line.substr(end).starts_with("&#"); // HTML escapes can break up every run
        if (!hides || !shown.ends_with(mark))
            shown.append(shown.empty() ? "" : " ").append(hides ? mark : line.substr(begin, end - begin));
    }
    return line.size() < whole.size() ? shown + "..." : shown;
}

using namespace std::chrono_literals;

constexpr std::size_t max_token_size = 16'384;
constexpr std::chrono::seconds longest_token_use = 24h;

using Members = std::map<std::string, std::string>;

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

// Within a longer text, the base64 of a secret depends on its offset, so there are three of each spelling.
std::vector<std::string> secrets_of_request(const Auth &auth)
{
    std::vector<std::string> given = secrets_of_url(auth.token_url);
    std::erase(given, "client_credentials"); // some servers want the grant in the query
    given.push_back(auth.client_secret);
    for (const auto &[name, value] : auth.parameters)
        if (names_secret(name))
            given.push_back(value);
    std::vector<std::string> secrets = given;
    secrets.push_back(basic_login(auth));
    for (const std::string &secret : given)
        for (const std::string &spelling : {secret, url_component(secret)})
            for (std::size_t offset = 0; offset < std::min<std::size_t>(3, spelling.size()); ++offset)
                secrets.push_back(base64(spelling.substr(offset)));
    return secrets;
}

std::string first_member(const Members &members, std::initializer_list<const char *> names)
{
    for (const char *name : names)
        if (const auto found = members.find(name);
            found != members.end() && !relay::is_one_of(found->second, {"", "null", "[]", "[ ]", "{}", "{ }"}))
            return found->second;
    return "";
}

// Such as ", invalid_client: Unknown client", or empty. The first name of each list is the standard's.
std::string stated_reason(const Auth &auth, const Members &members)
{
    std::vector<std::string> secrets = secrets_of_request(auth);
    secrets.push_back(first_member(members, {"access_token"}));
    const std::string code = first_member(members, {"error", "errorCode", "ErrorCode"});
    const bool is_standard =
        relay::is_one_of(code, {"access_denied", "invalid_client", "invalid_grant", "invalid_request", "invalid_scope",
                                "invalid_target", "unauthorized_client", "unsupported_grant_type"});
    std::string reason;
    if (!code.empty())
        reason.append(", ").append(is_standard ? code : without_secrets(code, secrets));
    if (const auto text = first_member(members, {"error_description", "errorSummary", "Error", "message"});
        !text.empty())
        reason.append(": ").append(without_secrets(text, secrets));
    return reason;
}

TokenAnswer read_token(const Auth &auth, const transport::HttpResponse &response, transport::Clock::time_point now)
{
    Members members = json_members(response.excerpt);
    const auto failure = [](const std::string &cause) { return TokenAnswer{nullptr, cause}; };
    const std::string text = first_member(members, {"access_token"});
    if (!response.error.empty())
        return failure(response.error);
    if (!response.succeeded() || text.empty()) {
        const std::string reason = stated_reason(auth, members);
        if (response.succeeded() && reason.empty())
            return failure("the response is not a JSON object with an access_token");
        return failure("HTTP status " + std::to_string(response.status) + reason);
    }
    if (text.size() > max_token_size || !std::ranges::all_of(text, [](char c) { return c > ' ' && c <= '~'; }))
        return failure("the access_token does not fit into a header");
    // Servers have many names for a bearer token, so only the types that are known to be something else are refused.
    if (relay::is_one_of(relay::lowercase(members["token_type"]), {"dpop", "mac", "n_a", "pop"}))
        return failure("the token_type is not Bearer");
    return {std::make_shared<AccessToken>(AccessToken{text, now, now + time_of_use(members["expires_in"])})};
}

// Some servers refuse under status 200. One that objects to the scope or the resource has found the credentials.
bool may_refuse_login(const transport::HttpResponse &response)
{
    const std::string code = first_member(json_members(response.excerpt), {"error"});
    if (response.retry_after > 0s || relay::is_one_of(code, {"invalid_scope", "invalid_target"}))
        return false;
    constexpr std::array refusals{400, 401, 403, 422};
    return response.succeeded() ? !code.empty() : std::ranges::count(refusals, response.status) > 0;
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

TokenAnswer TokenClient::take(const Auth &auth, const transport::HttpResponse &response,
                              transport::Clock::time_point now)
{
    TokenAnswer answer = read_token(auth, response, now);
    std::string problem = std::exchange(first_refusal_, {});
    if (answer.token)
        return answer;
    if (!problem.empty()) {
        if (problem != answer.problem)
            problem.append(uses_body_ ? "; with the credentials in the body: " : "; with HTTP Basic: ")
                .append(answer.problem);
        uses_body_ = !uses_body_;
    } else if (may_refuse_login(response)) {
        first_refusal_ = std::move(answer.problem);
        uses_body_ = !uses_body_;
        return {};
    } else {
        problem = std::move(answer.problem);
    }
    if (const auto oddities = oddities_of(auth); !oddities.empty() && response.status != 0)
        problem.append(" (").append(oddities.front()).append(")");
    return {nullptr, "could not get an access token: " + problem};
}

void redact_token(std::string &excerpt, const AccessToken &token)
{
    constexpr std::size_t enough_to_recognize = 8;
    if (const std::size_t begin = excerpt.find(token.text.substr(0, enough_to_recognize)); begin != std::string::npos)
        excerpt.erase(begin).append("[redacted]");
}

} // namespace outbox::webhook
