// Rewrites a draft-07 schema into one that valijson can run safely inside the server:
// - References are inlined within limits, so recursion and exponential growth are errors.
// - "pattern" and "format" move to a custom keyword, because std::regex overflows the stack on long strings.
// - So does "multipleOf", for which valijson truncates the value.
// - Every subschema gets that keyword, whose check also makes validation interruptible.
// - Keywords apply only to values of their type. valijson would read "5" as a number, and 5 as a string.
#pragma once

#include "base/option_grammar.hpp"

#include <charconv>

#include <nlohmann/json.hpp>

namespace outbox {

using Json = nlohmann::json;

inline constexpr int max_json_depth = 64;
inline constexpr const char *own_checks_keyword = "x-own-checks";

class SchemaRewriter {
  public:
    explicit SchemaRewriter(const Json &root) : root_(root) {}

    Json rewrite(const Json &schema, int depth = 0)
    {
        if (depth > max_json_depth)
            throw std::invalid_argument("it is recursive, or nested more than 64 levels deep");
        if (schema.is_boolean())
            return schema == true ? Json::object() : Json{{"not", Json::object()}};
        if (!schema.is_object())
            throw std::invalid_argument(schema.dump(-1, ' ', true).substr(0, 60) + " is not a schema");
        if (schema.contains("$ref"))
            return rewrite(resolve(schema["$ref"]), depth + 1);
        Json result{{own_checks_keyword, Json::object()}};
        std::map<std::string, Json> by_type;
        for (const auto &[keyword, value] : schema.items()) {
            const char *type = type_of(keyword);
            add(type != nullptr ? by_type[type] : result, keyword, value, depth + 1);
        }
        for (auto &[type, keywords] : by_type)
            if (!keywords.is_null())
                result["allOf"].push_back({{"if", {{"type", type}}}, {"then", std::move(keywords)}});
        return result;
    }

  private:
    static const char *type_of(std::string_view keyword)
    {
        if (relay::is_one_of(keyword, {"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"}))
            return "number";
        if (keyword.ends_with("Items") || relay::is_one_of(keyword, {"items", "contains"}))
            return "array";
        if (keyword.ends_with("Properties") ||
            relay::is_one_of(keyword, {"properties", "propertyNames", "required", "dependencies"}))
            return "object";
        return nullptr;
    }

    static std::string pattern_of_format(const Json &format)
    {
        const std::string date = "[0-9]{4}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])";
        const std::string time = "([01][0-9]|2[0-3]):[0-5][0-9]:([0-5][0-9]|60)([.][0-9]+)?(z|[+-][0-9]{2}:[0-9]{2})";
        const std::map<Json, std::string> patterns{{"date", date},
                                                   {"time", time},
                                                   {"date-time", date + "t" + time},
                                                   {"email", ".+@[^@ ]+"},
                                                   {"uuid", "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"}};
        return patterns.contains(format) ? "(?i)^" + patterns.at(format) + "$" : "";
    }

    // Word boundaries are \y and \Y in PostgreSQL.
    static std::string postgres_pattern(std::string pattern)
    {
        for (std::size_t i = 0; i + 1 < pattern.size(); ++i)
            if (pattern[i] == '\\' && (pattern[++i] == 'b' || pattern[i] == 'B'))
                pattern[i] = pattern[i] == 'b' ? 'y' : 'Y';
        return pattern;
    }

    const Json &resolve(const Json &reference)
    {
        std::string uri = reference;
        for (std::size_t i = 0; i + 2 < uri.size(); ++i)
            if (unsigned byte = 0;
                uri[i] == '%' && std::from_chars(&uri[i + 1], &uri[i + 3], byte, 16).ptr == &uri[i + 3])
                uri.replace(i, 3, 1, static_cast<char>(byte));
        if (uri != "#" && !uri.starts_with("#/"))
            throw std::invalid_argument("\"$ref\" must point into the same schema, such as \"#/definitions/item\"");
        const Json::json_pointer pointer(uri.substr(1));
        if (!root_.contains(pointer))
            throw std::invalid_argument("\"$ref\" " + uri + " points to nothing");
        if ((inlined_bytes_ += root_[pointer].dump().size()) > std::size_t{1024} * 1024)
            throw std::invalid_argument("it is recursive, or its references expand to more than 1 MB");
        return root_[pointer];
    }

    // Annotations and unknown keywords are left out.
    void add(Json &to, const std::string &keyword, const Json &value, int depth)
    {
        const auto is = [&](std::initializer_list<std::string_view> names) { return relay::is_one_of(keyword, names); };
        const auto require = [&](bool valid, const char *problem) {
            if (!valid)
                throw std::invalid_argument("keyword \"" + keyword + "\" " + problem);
        };
        require(!is({"patternProperties", "prefixItems", "dependentRequired", "dependentSchemas", "minContains",
                     "maxContains", "unevaluatedItems", "unevaluatedProperties", "$dynamicRef", "$recursiveRef"}),
                "is not supported");
        require(value.is_array() || !is({"required", "enum", "allOf", "anyOf", "oneOf"}), "must be an array");
        if (is({"properties", "dependencies"})) {
            require(value.is_object(), "must be an object");
            for (const auto &[name, member] : value.items())
                to[keyword][name] = member.is_array() && keyword == "dependencies" ? member : rewrite(member, depth);
        } else if (value.is_array() && is({"allOf", "anyOf", "oneOf", "items"})) {
            for (const Json &member : value)
                to[keyword].push_back(rewrite(member, depth));
        } else if (is({"additionalItems", "additionalProperties"})) {
            to[keyword] = value.is_boolean() ? value : rewrite(value, depth);
        } else if (is({"items", "contains", "propertyNames", "not", "if", "then", "else"})) {
            to[keyword] = rewrite(value, depth);
        } else if (is({"pattern", "format"})) {
            to[own_checks_keyword][keyword + " " + value.dump()] =
                keyword == "format" ? pattern_of_format(value) : postgres_pattern(value);
        } else if (keyword == "multipleOf") {
            require(value.is_number() && value > 0, "must be a positive number");
            to[own_checks_keyword][keyword + " " + value.dump()] = value;
        } else if (keyword == "uniqueItems" && value == true) { // its check is quadratic
            to.update({{"if", {{"maxItems", 1000}}}, {"then", {{keyword, true}}}, {"else", {{"maxItems", 1000}}}});
        } else if (type_of(keyword) != nullptr || is({"type", "enum", "const", "minLength", "maxLength"})) {
            to[keyword] = value;
        }
    }

    const Json &root_;
    std::size_t inlined_bytes_ = 0;
};

} // namespace outbox
