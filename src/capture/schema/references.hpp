// The dialect of a schema document, and what its "$ref"s point to. Nothing is ever fetched. Plain C++.
#pragma once

#include "base/option_grammar.hpp"
#include "capture/schema/json_values.hpp"
#include "capture/schema/validator.hpp"

#include <charconv>
#include <filesystem>
#include <map>
#include <set>

namespace outbox::schema {

enum class Dialect : std::uint8_t {
    draft_07, // and earlier: "$ref" hides the keywords beside it
    modern,   // 2019-09 and 2020-12
    unknown,  // a custom meta-schema
};

inline bool is_modern_keyword(std::string_view keyword)
{
    return relay::is_one_of(keyword, {"prefixItems", "dependentRequired", "dependentSchemas", "minContains",
                                      "maxContains", "unevaluatedItems", "unevaluatedProperties"});
}

// Calls visit(keyword, subschema) for the direct subschemas, and with JSON null for any other keyword.
template <typename F>
void for_each_subschema(const Json &schema, F &&visit)
{
    for (const auto &[keyword, value] : schema.items()) {
        const bool is_map = relay::is_one_of(
            keyword, {"properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas"});
        const bool is_list =
            value.is_array() && relay::is_one_of(keyword, {"allOf", "anyOf", "oneOf", "items", "prefixItems"});
        if (is_map || is_list)
            for (const Json &member : value)
                visit(keyword, member);
        else if (relay::is_one_of(keyword,
                                  {"items", "additionalItems", "additionalProperties", "contains", "propertyNames",
                                   "not", "if", "then", "else", "unevaluatedItems", "unevaluatedProperties"}))
            visit(keyword, value);
        else
            visit(keyword, Json());
    }
}

inline bool uses_modern_keywords(const Json &schema)
{
    bool found = false;
    if (schema.is_object())
        for_each_subschema(schema, [&](const std::string &keyword, const Json &subschema) {
            found = found || keyword == "$defs" || is_modern_keyword(keyword) || uses_modern_keywords(subschema);
        });
    return found;
}

inline std::string text_member(const Json &schema, const char *name)
{
    const auto found = schema.find(name);
    return found != schema.end() && found->is_string() ? found->get<std::string>() : "";
}

// Pydantic writes 2020-12 without saying so.
inline Dialect dialect_of(const Json &root)
{
    const std::string uri = text_member(root, "$schema");
    const auto has = [&](const char *part) { return uri.find(part) != std::string::npos; };
    if (has("json-schema.org/draft-0"))
        return Dialect::draft_07;
    if (has("json-schema.org/draft/20") || has("openapis.org/oas/3.1/"))
        return Dialect::modern;
    if (!uri.empty() && !has("json-schema.org/schema"))
        return Dialect::unknown;
    return uses_modern_keywords(root) ? Dialect::modern : Dialect::draft_07;
}

// RFC 3986, section 5.2. Neither has a fragment.
inline std::string resolve_uri(const std::string &base, const std::string &reference)
{
    if (reference.empty() || reference.find(':') < reference.find('/'))
        return reference.empty() ? base : reference;
    const std::size_t scheme_end = base.find(':') + 1;
    if (reference.starts_with("//"))
        return base.substr(0, scheme_end) + reference;
    const std::size_t path_start =
        base.compare(scheme_end, 2, "//") == 0 ? std::min(base.find('/', scheme_end + 2), base.size()) : scheme_end;
    const std::filesystem::path path = std::filesystem::path("/") / base.substr(path_start);
    return base.substr(0, path_start) + (path.parent_path() / reference).lexically_normal().string();
}

inline std::string percent_decoded(const std::string &text)
{
    std::string decoded;
    for (std::size_t i = 0; i < text.size(); ++i) {
        unsigned byte = 0;
        const bool is_escape = text[i] == '%' && i + 2 < text.size() &&
                               std::from_chars(&text[i + 1], &text[i + 3], byte, 16).ptr == &text[i + 3];
        decoded += is_escape ? static_cast<char>(byte) : text[i];
        i += is_escape ? 2 : 0;
    }
    return decoded;
}

class References {
  public:
    References(const Json &root, Dialect dialect, const Validator::Host &host)
        : root_(root), dialect_(dialect), host_(host)
    {
        const Uri base = &*uris_.insert("schema:/root").first;
        named_[{base, ""}] = &root;
        index(root, base);
    }

    // What the "$ref" of this schema points to. Throws InvalidKeyword.
    const Json &target_of(const Json &schema)
    {
        const std::string reference = text_member(schema, "$ref");
        const std::size_t hash = std::min(reference.find('#'), reference.size());
        const Uri uri = resolve(bases_.at(&schema), reference.substr(0, hash));
        const std::string fragment = percent_decoded(reference.substr(std::min(hash + 1, reference.size())));
        const auto document = named_.find({uri, ""});
        if (document == named_.end() || !schema["$ref"].is_string())
            throw InvalidKeyword(R"(must point into the same schema, such as "#/$defs/item")");
        const Json *target = fragment.starts_with('/') ? follow(*document->second, fragment) : anchor({uri, fragment});
        if (target == nullptr && hash == 0 &&
            fragment.starts_with('/')) // some generators put an "$id" on every subschema
            target = follow(root_, fragment);
        if (target == nullptr)
            throw InvalidKeyword(excerpt(reference) + " points to nothing");
        index(*target, uri); // it may be below a keyword that is not known
        return *target;
    }

  private:
    using Uri = const std::string *;          // in uris_, because thousands of subschemas can have the same one
    using Name = std::pair<Uri, std::string>; // with an anchor, or with "" for the resource itself

    // Each relative "$id" or "$ref" copies its base, so a long one would multiply the size of the schema.
    Uri resolve(Uri base, const std::string &reference)
    {
        constexpr std::size_t max_uri_size = 1024;
        if (reference.empty())
            return base;
        const auto check = [&](const std::string &uri) -> const std::string & {
            if (uri.size() > max_uri_size && host_.is_registering)
                throw std::invalid_argument(R"(it has an "$id" or "$ref" whose URI is longer than 1024 bytes)");
            return uri;
        };
        return &*uris_.insert(check(resolve_uri(*base, check(reference)))).first;
    }

    const Json *anchor(const Name &name) const { return named_.contains(name) ? named_.at(name) : nullptr; }

    static const Json *follow(const Json &document, const std::string &fragment)
    try {
        return &document.at(Json::json_pointer(fragment));
    } catch (const Json::exception &) {
        return nullptr;
    }

    void index(const Json &schema, Uri base)
    {
        host_.check_interrupts();
        if (!schema.is_object() || bases_.contains(&schema))
            return;
        const std::string id =
            dialect_ == Dialect::draft_07 && schema.contains("$ref") ? "" : text_member(schema, "$id");
        const std::size_t hash = std::min(id.find('#'), id.size());
        base = resolve(base, id.substr(0, hash));
        bases_[&schema] = base;
        if (hash > 0)
            named_.try_emplace({base, ""}, &schema);
        for (const std::string &name : {id.substr(std::min(hash + 1, id.size())), text_member(schema, "$anchor"),
                                        text_member(schema, "$dynamicAnchor")})
            if (!name.empty())
                named_.try_emplace({base, name}, &schema);
        for_each_subschema(schema, [&](const std::string &, const Json &subschema) { index(subschema, base); });
    }

    const Json &root_;
    Dialect dialect_;
    Validator::Host host_;
    std::set<std::string> uris_;
    std::map<Name, const Json *> named_;
    std::map<const Json *, Uri> bases_;
};

} // namespace outbox::schema
