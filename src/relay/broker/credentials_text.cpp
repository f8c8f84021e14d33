#include "relay/broker/credentials_text.hpp"

#include "base/json_reader.hpp"
#include "base/option_grammar.hpp"

#include <algorithm>
#include <array>
#include <optional>

namespace outbox::relay {
namespace {

constexpr const char *credentials_form =
    "Give two lines, user and password; RABBITMQ_USER= and RABBITMQ_PASSWORD= lines; or a JSON object: {\"user\": ..., "
    "\"password\": ...}.";

// Takes the first line off the text.
std::string_view take_line(std::string_view *text)
{
    const char separator = text->find('\n') == std::string_view::npos ? '\r' : '\n';
    const std::size_t end = std::min(text->find(separator), text->size());
    std::string_view line = text->substr(0, end);
    text->remove_prefix(std::min(end + 1, text->size()));
    if (line.ends_with('\r'))
        line.remove_suffix(1);
    return line;
}

[[noreturn]] void refuse_env_value(int line, const std::string &cause)
{
    throw OptionError("line " + std::to_string(line) + " of the broker's credentials has " + cause,
                      "Put the value itself between straight single quotes, or use the JSON form.");
}

// The value of a .env line, without quotes or a comment.
std::string env_value(std::string_view typed, int line)
{
    constexpr const char *variable = "a variable, which is not replaced";
    std::string_view text = trimmed(typed);
    if (!text.starts_with('"') && !text.starts_with('\'')) {
        text = trimmed(typed.substr(0, std::min(typed.find(" #"), typed.find("\t#"))));
        if (text.find("${") != std::string_view::npos)
            refuse_env_value(line, variable);
        return std::string(text);
    }
    std::string value;
    std::size_t i = 1;
    for (; i < text.size() && text[i] != text[0]; ++i) {
        if (text[0] == '"' && text.substr(i).starts_with("${"))
            refuse_env_value(line, variable);
        const bool escape = text[0] == '"' && text[i] == '\\' && text.find_first_of("\"\\$", i + 1) == i + 1;
        value += text[escape ? ++i : i];
    }
    if (i == text.size())
        refuse_env_value(line, "no closing quote");
    if (const std::string_view rest = trimmed(text.substr(i + 1)); !rest.empty() && !rest.starts_with('#'))
        refuse_env_value(line, "text after the closing quote");
    return value;
}

// An application's .env file also has the credentials of other services, so only these two names count. nullopt: the
// text has neither.
std::optional<Credentials> credentials_of_env(std::string_view text)
{
    std::optional<std::string> user;
    std::optional<std::string> password;
    for (int number = 1; !text.empty(); ++number) {
        std::string_view line = trimmed(take_line(&text));
        if (line.starts_with("export "))
            line.remove_prefix(line.find(' '));
        const std::size_t equals = line.find('=');
        const std::string_view name = trimmed(line.substr(0, equals));
        if (equals != std::string_view::npos && is_one_of(name, {"RABBITMQ_USER", "RABBITMQ_PASSWORD"}))
            (name == "RABBITMQ_USER" ? user : password) = env_value(line.substr(equals + 1), number);
    }
    if (!user && !password)
        return std::nullopt;
    if (user.value_or("").empty() || password.value_or("").empty())
        throw OptionError(std::string(user.value_or("").empty() ? "RABBITMQ_USER" : "RABBITMQ_PASSWORD") +
                              " is missing or empty in the broker's credentials",
                          credentials_form);
    return Credentials{*user, *password};
}

std::string_view take_filled_line(std::string_view *text)
{
    while (!text->empty())
        if (const std::string_view line = take_line(text); !trimmed(line).empty())
            return line;
    return {};
}

bool has_only_comments(std::string_view text)
{
    return end_of_leading_comments(text) == text.size();
}

// Whether a line is a setting or a URL, and so may hold a secret. A user name such as CN=relay,O=acme is neither, and
// nor is one in base64.
bool is_setting(std::string_view line)
{
    line = trimmed(line);
    const auto has = [&](std::string_view part) { return line.find(part) != std::string_view::npos; };
    if (line.starts_with("export ") || line.starts_with('"') || has(": ") || has("\":") || (has("://") && has("@")))
        return true;
    const std::size_t separator = line.find_first_of("=:");
    if (separator == std::string_view::npos || line.find_first_not_of('=', separator + 1) == std::string_view::npos)
        return false;
    const std::string name = lowercase(std::string(trimmed(line.substr(0, separator))));
    if (line[separator] == ':')
        return std::ranges::any_of(std::array{"pass", "password", "pwd", "secret", "token"},
                                   [&](const char *ending) { return name.ends_with(ending); });
    return !is_one_of(name, {"c", "cn", "dc", "emailaddress", "l", "o", "ou", "st", "uid"});
}

// The text starts with the user.
Credentials credentials_of_lines(std::string_view text)
{
    const std::string_view user = trimmed(take_filled_line(&text));
    const std::string_view password = take_filled_line(&text);
    if (user.empty())
        throw OptionError("the broker's credentials are empty", credentials_form);
    if (is_setting(user)) // the broker logs the user name of a failed login
        throw OptionError("the broker's credentials have settings, but not RABBITMQ_USER and RABBITMQ_PASSWORD",
                          credentials_form);
    // A password can look like a comment. If more lines follow, it might as well be one.
    const bool has_more = has_only_comments(password) ? !trimmed(text).empty() : !has_only_comments(text);
    if (password.empty() || has_more)
        throw OptionError(std::string("the broker's credentials are not two lines, but ") + (has_more ? "more" : "one"),
                          credentials_form);
    return {std::string(user), std::string(password)};
}

std::string login_member(const JsonValue &member)
{
    if (member.type == JsonValue::Type::null)
        throw OptionError(R"(the broker's credentials lack "user" or "password")", credentials_form);
    if (member.type != JsonValue::Type::string)
        throw OptionError("\"" + member.name + "\" of the broker's credentials is not a string",
                          "Put its value in double quotes.");
    if (member.text.find('\0') != std::string::npos) // the login would end there
        throw OptionError("\"" + member.name + "\" of the broker's credentials has a zero byte", "Remove the \\u0000.");
    return member.text;
}

Credentials credentials_of_json(std::string_view text)
{
    const JsonValue object = read_json_file(text, "the broker's credentials", credentials_form);
    if (const JsonValue *secret = object.find("SecretString"); secret != nullptr && object.find("password") == nullptr)
        return parse_credentials(login_member(*secret)); // a reply of AWS Secrets Manager
    return {login_member(object[object["user"].type != JsonValue::Type::null ? "user" : "username"]),
            login_member(object["password"])};
}

} // namespace

Credentials parse_credentials(std::string_view text)
{
    const std::string_view content = text.substr(end_of_leading_comments(text));
    if (content.starts_with('{') || content.starts_with("/*"))
        return credentials_of_json(text);
    if (const auto credentials = credentials_of_env(text))
        return *credentials;
    return credentials_of_lines(content);
}

} // namespace outbox::relay
