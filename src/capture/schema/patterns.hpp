// JSON Schema's patterns and formats as PostgreSQL's regular expressions, which check their stack and can be cancelled.
// Plain C++.
#pragma once

#include <map>
#include <string>
#include <string_view>

namespace outbox::schema {

// Empty: the format is not checked.
inline std::string pattern_of_format(const std::string &format)
{
    const std::string date = "[0-9]{4}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])";
    const std::string time = "([01][0-9]|2[0-3]):[0-5][0-9]:([0-5][0-9]|60)([.][0-9]+)?(z|[+-][0-9]{2}:[0-9]{2})";
    const std::map<std::string, std::string> patterns{{"date", date},
                                                      {"time", time},
                                                      {"date-time", date + "t" + time},
                                                      {"email", ".+@[^@ ]+"},
                                                      {"uuid", "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"}};
    return patterns.contains(format) ? "(?i)^" + patterns.at(format) + "$" : "";
}

// The escape at the start of `rest`, which it removes.
inline std::string translate_escape(std::string_view &rest, bool in_class)
{
    const std::string spaces = R"(\s\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000\ufeff)";
    const std::string_view escape = rest.substr(0, 2);
    rest.remove_prefix(escape.size());
    if (escape == "\\s")
        return in_class ? spaces : "[" + spaces + "]";
    if (escape == "\\x") // PostgreSQL would take more than two digits
        return "\\u00";
    if (in_class)
        return std::string(escape);
    if (escape == "\\S")
        return "[^" + spaces + "]";
    return escape == "\\b" ? "\\y" : escape == "\\B" ? "\\Y" : std::string(escape);
}

// Translates what means something else in ECMA-262. The server refuses what it does not know, such as \p{L}.
inline std::string postgres_pattern(std::string_view rest)
{
    std::string pattern;
    bool in_class = false;
    // A search that fails would be repeated for every opening, which takes quadratic time.
    const auto last = [&](std::string_view end) { return rest.data() + (rest.rfind(end) + 1); };
    const char *const last_class_end = last(":]");
    const char *const last_name_end = last(">");
    while (!rest.empty()) {
        const char c = rest.front();
        if (c == '\\') {
            const bool is_set = rest.starts_with("\\w") || rest.starts_with("\\d") || rest.starts_with("\\s");
            pattern += translate_escape(rest, in_class);
            if (in_class && is_set && rest.starts_with('-')) { // [\w-.] has a hyphen, and no range
                pattern += "\\-";
                rest.remove_prefix(1);
            }
            continue;
        }
        const bool names_group = rest.starts_with("(?<") && !rest.starts_with("(?<=") && !rest.starts_with("(?<!");
        std::size_t length = 1;
        if (in_class && rest.starts_with("[:") && rest.data() < last_class_end) {
            length = rest.find(":]") + 2;
            pattern += rest.substr(0, length);
        } else if (!in_class && names_group && rest.data() < last_name_end) {
            length = rest.find('>') + 1;
            pattern += '(';
        } else {
            pattern += c == '.' && !in_class ? R"([^\n\r\u2028\u2029])" : std::string(1, c);
            in_class = c == '[' || (in_class && c != ']');
        }
        rest.remove_prefix(length);
    }
    return pattern;
}

} // namespace outbox::schema
