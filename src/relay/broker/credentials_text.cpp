#include "relay/broker/credentials_text.hpp"

#include "base/option_grammar.hpp"

#include <algorithm>
#include <map>

namespace outbox::relay {
namespace {

// Takes the first line off the text.
std::string_view take_line(std::string_view *text)
{
    const std::size_t end = std::min(text->find('\n'), text->size());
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
        return std::string(trimmed(text.substr(0, text.find(" #"))));
    std::string value;
    for (std::size_t i = 1; i < text.size() && text[i] != text[0]; ++i) {
        const bool escape = text[0] == '"' && text[i] == '\\' && text.find_first_of("\"\\$", i + 1) == i + 1;
        value += text[escape ? ++i : i];
    }
    return value;
}

// The pairs of PREFIXuser and PREFIXpassword, by prefix.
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
    std::erase_if(pairs, [](const auto &pair) { return pair.second.user.empty() || pair.second.password.empty(); });
    return pairs;
}

// An application's .env file also has the credentials of other services.
Credentials broker_pair(const std::map<std::string, Credentials> &pairs)
{
    for (const char *prefix : {"rabbitmq_", "amqp_", "celery_broker_", "broker_", "rabbitmq_default_", ""})
        if (pairs.contains(prefix))
            return pairs.at(prefix);
    if (pairs.size() > 1)
        throw OptionError("the broker's credentials have several users",
                          "Name the variables RABBITMQ_USER and RABBITMQ_PASSWORD.");
    return pairs.begin()->second;
}

// Whether a line is a setting or a URL, and so may hold a secret. A user name such as CN=relay,O=acme is neither, and
// nor is one in base64.
bool is_setting(std::string_view line)
{
    line = trimmed(line);
    if (line.starts_with("export ") || line.starts_with('"') || line.find(": ") != std::string_view::npos ||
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

bool looks_like_json(std::string_view text)
{
    const std::size_t first = text.find_first_not_of(" \t\r\n");
    return first != std::string_view::npos && text[first] == '{';
}

Credentials credentials_of_lines(std::string_view text)
{
    if (const auto pairs = env_pairs(text); !pairs.empty())
        return broker_pair(pairs);
    const std::string_view user = take_line(&text);
    const std::string_view password = take_line(&text);
    if (user.empty() || password.empty() || text.find_first_not_of("\r\n") != std::string_view::npos)
        throw OptionError("the broker's credentials are not two lines", credentials_form);
    if (is_setting(user)) // the broker logs the user name of a failed login
        throw OptionError("the broker's credentials have settings, but no pair of user and password", credentials_form);
    return {std::string(user), std::string(password)};
}

} // namespace outbox::relay
