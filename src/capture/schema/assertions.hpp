// The keywords that have no subschema. Each applies only to values of its type. Plain C++.
#pragma once

#include "base/option_grammar.hpp"
#include "capture/schema/evaluation.hpp"
#include "capture/schema/patterns.hpp"

#include <set>
#include <unordered_set>

namespace outbox::schema {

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
