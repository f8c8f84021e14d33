#include "relay/broker/credentials_text.hpp"

#include "base/option_grammar.hpp"
#include "base/typed_text.hpp"

#include <algorithm>
#include <array>
#include <map>
#include <optional>

namespace outbox::relay {
namespace {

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

// The value of a .env line, without quotes or a comment.
std::string env_value(std::string_view text)
{
    if (!text.starts_with('"') && !text.starts_with('\''))
        return std::string(trimmed(text.substr(0, std::min(text.find(" #"), text.find("\t#")))));
    std::string value;
    for (std::size_t i = 1; i < text.size() && text[i] != text[0]; ++i) {
        const bool escape = text[0] == '"' && text[i] == '\\' && text.find_first_of("\"\\$", i + 1) == i + 1;
        value += text[escape ? ++i : i];
    }
    return value;
}

// The values of PREFIXuser and PREFIXpassword, by prefix. One of the two may be empty.
std::map<std::string, Credentials> env_pairs(std::string_view text)
{
    std::map<std::string, Credentials> pairs;
    while (!text.empty()) {
        std::string_view line = trimmed(take_line(&text));
        if (line.starts_with("export "))
            line.remove_prefix(line.find(' '));
        const std::size_t equals = line.find('=');
        if (line.starts_with('#') || equals == std::string_view::npos)
            continue;
        const std::string name = lowercase(std::string(trimmed(line.substr(0, equals))));
        for (const std::string_view ending : {"user", "username", "pass", "password"})
            if (name.ends_with(ending)) {
                Credentials &pair = pairs[name.substr(0, name.size() - ending.size())];
                (ending.starts_with("user") ? pair.user : pair.password) = env_value(trimmed(line.substr(equals + 1)));
            }
    }
    return pairs;
}

// An application's .env file also has the credentials of other services, which must not be sent to the broker.
std::optional<Credentials> broker_pair(std::map<std::string, Credentials> pairs)
{
    constexpr std::array broker_prefixes{"rabbitmq_", "amqp_", "celery_broker_", "broker_", "rabbitmq_default_"};
    const auto is_given = [&](const char *prefix) { return pairs.contains(prefix); };
    const bool names_broker = std::ranges::any_of(broker_prefixes, is_given);
    std::erase_if(pairs, [](const auto &pair) { return pair.second.user.empty() || pair.second.password.empty(); });
    if (const auto *prefix = std::ranges::find_if(broker_prefixes, is_given); prefix != broker_prefixes.end())
        return pairs.at(*prefix);
    if (pairs.contains(""))
        return pairs.at("");
    constexpr const char *hint = "Name the variables RABBITMQ_USER and RABBITMQ_PASSWORD, and give each a value.";
    if (names_broker)
        throw OptionError("the broker's user or password is missing or empty in its credentials", hint);
    if (pairs.empty())
        return std::nullopt;
    if (pairs.size() > 1)
        throw OptionError("the broker's credentials have several users", hint);
    if (is_one_of(pairs.begin()->first, {"postgres_", "pg", "db_", "database_", "mysql_", "email_host_", "smtp_"}))
        throw OptionError("the broker's credentials have only the user of another service", hint);
    return pairs.begin()->second;
}

// Skips blank lines. A password can look like a comment, so only the user may follow one.
std::string_view take_filled_line(std::string_view *text, bool skips_comments)
{
    while (!text->empty()) {
        const std::string_view line = take_line(text);
        if (!trimmed(line).empty() && !(skips_comments && (line.starts_with("# ") || line.starts_with("// "))))
            return line;
    }
    return {};
}

// Whether a line is a setting or a URL, and so may hold a secret. A user name such as CN=relay,O=acme is neither, and
// nor is one in base64.
bool is_setting(std::string_view line)
{
    line = trimmed(line);
    if (line.starts_with("export ") || line.starts_with('"') || contains_any(line, {": ", "\":"}) ||
        (line.find("://") != std::string_view::npos && line.find('@') != std::string_view::npos))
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

} // namespace

Credentials credentials_of_lines(std::string_view text)
{
    if (is_utf16(text))
        throw OptionError("the broker's credentials are not UTF-8", hint_with_cause(text, credentials_form));
    if (const auto pair = broker_pair(env_pairs(text)))
        return *pair;
    std::string_view rest = text;
    const std::string_view user = trimmed(take_filled_line(&rest, true));
    const std::string_view password = take_filled_line(&rest, false);
    if (user.empty())
        throw OptionError("the broker's credentials are empty", credentials_form);
    if (password.empty() || !trimmed(rest).empty())
        throw OptionError(std::string("the broker's credentials are not two lines, but ") +
                              (password.empty() ? "one" : "more"),
                          hint_with_cause(trimmed(text), credentials_form));
    if (is_setting(user)) // the broker logs the user name of a failed login
        throw OptionError("the broker's credentials have settings, but no pair of user and password", credentials_form);
    return {std::string(user), std::string(password)};
}

} // namespace outbox::relay
