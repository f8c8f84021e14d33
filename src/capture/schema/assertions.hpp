// The keywords that have no subschema. Each applies only to values of its type. Plain C++.
#pragma once

#include "base/option_grammar.hpp"
#include "capture/schema/evaluation.hpp"

#include <map>
#include <set>
#include <string>
#include <string_view>
#include <unordered_set>

namespace outbox::schema {

// JSON Schema's patterns and formats as PostgreSQL's regular expressions, which check their stack and can be cancelled.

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

// Holds every 64-bit integer exactly. The number may be quoted.
inline long double number_of(const Json &given)
{
    const Json number = given.is_string() ? Json::parse(given.get<std::string>(), nullptr, false) : given;
    require(number.is_number(), "must be a number");
    return number.get<long double>();
}

inline bool has_type(const Json &value, const std::string &type)
{
    if (type == "integer")
        return value.is_number() && (!value.is_number_float() || value == std::trunc(value.get<double>()));
    return type == value.type_name() || type == "any";
}

inline Check type_check(const Json &given)
{
    std::set<std::string> types;
    for (const Json &type : given) {
        require(type.is_string() && relay::is_one_of(type.get<std::string>(), {"null", "boolean", "integer", "number",
                                                                               "string", "array", "object", "any"}),
                "must be null, boolean, integer, number, string, array or object, as a string");
        types.insert(type.get<std::string>());
    }
    return [&given, types](const Json &value, Visit &visit) {
        return types.empty() || std::ranges::any_of(types, [&](const auto &type) { return has_type(value, type); }) ||
               visit.fail("Value does not have the type ", given, ".");
    };
}

// Comparing text costs what the value's size does, whatever the number of candidates.
inline std::string comparable(const Json &value, Visit &visit)
{
    std::string text = value.dump();
    visit.run().spend(1 + text.size() / 8);
    return text;
}

inline Check enum_check(const Json &given)
{
    require(given.is_array(), "must be an array");
    std::unordered_set<std::string> allowed;
    for (const Json &value : given)
        allowed.insert(value.dump());
    return [allowed, shown = excerpt(given)](const Json &value, Visit &visit) {
        return allowed.contains(comparable(value, visit)) || visit.fail("Value is not one of ", shown, ".");
    };
}

inline bool has_unique_items(const Json &value, Visit &visit)
{
    std::unordered_set<std::string> seen;
    return !value.is_array() ||
           std::ranges::all_of(value, [&](const Json &item) { return seen.insert(comparable(item, visit)).second; }) ||
           visit.fail("Items are not unique.");
}

inline Check required_check(const Json &names)
{
    require(names.is_array() && std::ranges::all_of(names, &Json::is_string), "must be an array of names");
    return [&names](const Json &value, Visit &visit) {
        visit.run().spend(names.size());
        return !value.is_object() || std::ranges::all_of(names, [&](const Json &name) {
            const auto &text = name.get_ref<const std::string &>();
            return value.contains(text) || visit.fail("Missing required property '", text, "'.");
        });
    };
}

inline Check multiple_check(const Json &given)
{
    require(given.is_number() && given > 0, "must be a positive number");
    return [&given](const Json &value, Visit &visit) {
        if (!value.is_number())
            return true;
        const double quotient =
            value.get<double>() / given.get<double>(); // with a tolerance, because 0.01 is not exact
        const bool divides = value.is_number_integer() && given.is_number_integer()
                                 ? std::fmod(value.get<long double>(), given.get<long double>()) == 0
                                 : std::abs(quotient - std::round(quotient)) <= std::abs(quotient) * 5e-16;
        return divides || visit.fail("Value does not match multipleOf ", given, ".");
    };
}

inline bool matches(const std::string &pattern, const std::string &text, const Visit &visit)
{
    constexpr std::size_t steps_per_call = 20;
    visit.run().spend(steps_per_call + text.size() / 8);
    return visit.run().host().matches(pattern, text);
}

inline std::string checked(const std::string &pattern, const Validator::Host &host)
{
    const std::string problem = host.pattern_problem(pattern);
    if (!problem.empty())
        throw InvalidKeyword("has " + excerpt(pattern) + ": " + problem);
    return pattern;
}

inline Check pattern_check(const std::string &keyword, const Json &given, const std::string &pattern)
{
    return [keyword, &given, pattern](const Json &value, Visit &visit) {
        return !value.is_string() || matches(pattern, value.get_ref<const std::string &>(), visit) ||
               visit.fail("Value does not match ", keyword, " ", given, ".");
    };
}

// What a limit such as "maxLength" measures; nothing if it does not apply to the value.
inline std::optional<long double> measure(std::string_view keyword, const Json &value, Visit &visit)
{
    if (keyword.ends_with("Items") || keyword.ends_with("Properties"))
        return (keyword.ends_with("Items") ? value.is_array() : value.is_object()) ? std::optional(value.size())
                                                                                   : std::nullopt;
    if (!keyword.ends_with("Length"))
        return value.is_number() ? std::optional(value.get<long double>()) : std::nullopt;
    if (!value.is_string())
        return std::nullopt;
    const auto &text = value.get_ref<const std::string &>();
    visit.run().spend(text.size() / 64);
    return std::ranges::count_if(text, [](unsigned char byte) { return (byte & 0xC0) != 0x80; });
}

inline Check limit_check(const std::string &keyword, const Json &given)
{
    const bool is_upper = keyword.starts_with("max") || keyword == "exclusiveMaximum";
    const bool is_exclusive = keyword.starts_with("exclusive");
    return [=, limit = number_of(given)](const Json &value, Visit &visit) {
        const auto amount = measure(keyword, value, visit);
        return !amount || (*amount == limit ? !is_exclusive : (*amount < limit) == is_upper) ||
               visit.fail("Value does not match ", keyword, " ", given, ".");
    };
}

// Empty for annotations and other keywords.
inline Check assertion(const std::string &keyword, const Json &given, const Validator::Host &host)
{
    if (relay::is_one_of(keyword, {"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "minLength",
                                   "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"}))
        return limit_check(keyword, given);
    if (keyword == "type")
        return type_check(given);
    if (keyword == "enum" || keyword == "const")
        return enum_check(keyword == "enum" ? given : Json::array({given}));
    if (keyword == "required")
        return required_check(given);
    if (keyword == "multipleOf")
        return multiple_check(given);
    if (keyword == "uniqueItems") {
        require(given.is_boolean(), "must be true or false");
        return given == true ? has_unique_items : Check();
    }
    if (keyword == "pattern") {
        require(given.is_string(), "must be a string");
        return pattern_check(keyword, given, checked(postgres_pattern(given.get<std::string>()), host));
    }
    const std::string pattern = keyword == "format" && given.is_string() ? pattern_of_format(given) : "";
    return pattern.empty() ? Check() : pattern_check(keyword, given, pattern);
}

} // namespace outbox::schema
