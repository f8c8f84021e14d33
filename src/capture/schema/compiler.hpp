// Compiles a JSON Schema document into nodes. It refuses what it cannot enforce, so that validation is never silently
// wrong. Plain C++.
#pragma once

#include "capture/schema/applicators.hpp"
#include "capture/schema/references.hpp"

#include <deque>

namespace outbox::schema {

class Compiler {
  public:
    // The nodes point into the document. Throws std::exception.
    Compiler(const Json &document, const Validator::Host &host)
        : host_(host), dialect_(dialect_of(document)), references_(document, dialect_, host), root_(node_of(document))
    {
        if (dialect_ == Dialect::unknown && host.is_registering)
            throw std::invalid_argument(R"("$schema" must name draft-07, 2019-09 or 2020-12)");
        // A queue, because references can form chains of any length.
        for (; !pending_.empty(); pending_.pop_front())
            compile(*pending_.front(), nodes_.at(pending_.front()));
        std::map<const Node *, std::int64_t> expansions;
        for (const auto &[schema, node] : nodes_)
            expansion_of(node, 0, expansions);
    }

    const Node &root() const { return *root_; }
    // Keywords that look like constraints and are none in this dialect.
    bool ignores_keywords() const { return ignores_keywords_; }

  private:
    const Node *node_of(const Json &schema)
    {
        host_.check_interrupts();
        if (!schema.is_boolean() && !schema.is_object())
            throw InvalidKeyword("has " + excerpt(schema) + ", which is not a schema");
        const auto [entry, is_new] = nodes_.try_emplace(&schema);
        if (is_new)
            pending_.push_back(&schema);
        return &entry->second;
    }

    const Node *node_at(const Json &schema, const char *keyword)
    {
        return schema.contains(keyword) ? node_of(schema[keyword]) : nullptr;
    }

    Nodes nodes_of(const Json &list)
    {
        require(list.is_array(), "must be an array");
        Nodes nodes;
        for (const Json &schema : list)
            nodes.push_back(node_of(schema));
        return nodes;
    }

    void compile(const Json &schema, Node &node)
    {
        host_.check_interrupts();
        if (schema == false)
            node.checks.emplace_back(
                [](const Json &, Visit &visit) { return visit.fail("The schema allows no value here."); });
        if (schema.is_boolean())
            return;
        const bool only_reference = dialect_ != Dialect::modern && schema.contains("$ref");
        for (const auto &[keyword, given] : schema.items())
            if (only_reference && keyword != "$ref")
                ignores_keywords_ = ignores_keywords_ || is_constraint(keyword);
            else if (!keyword.starts_with("unevaluated"))
                add_keyword(schema, keyword, node);
        for (const char *keyword : {"unevaluatedItems", "unevaluatedProperties"})
            if (!only_reference && schema.contains(keyword))
                add_keyword(schema, keyword, node);
    }

    static bool is_constraint(const std::string &keyword)
    {
        return keyword.starts_with("min") || keyword.starts_with("max") || keyword.starts_with("exclusive") ||
               keyword.ends_with("Of") ||
               relay::is_one_of(keyword, {"pattern", "enum", "const", "required", "properties", "items", "not"});
    }

    // Only registering refuses an invalid keyword, because a schema that an earlier release has stored may have one.
    void add_keyword(const Json &schema, const std::string &keyword, Node &node)
    {
        try {
            require(keyword != "$dynamicRef" && keyword != "$recursiveRef", "is not supported");
            require(!is_modern_keyword(keyword) || dialect_ == Dialect::modern,
                    R"(needs "$schema" 2019-09 or 2020-12)");
            for (Check &check : checks_of(schema, keyword, node))
                if (check)
                    node.checks.push_back(std::move(check));
        } catch (const InvalidKeyword &problem) {
            if (host_.is_registering)
                throw std::invalid_argument("keyword " + excerpt(keyword) + " " + problem.what());
        }
    }

    std::vector<Check> checks_of(const Json &schema, const std::string &keyword, Node &node)
    {
        const Json &given = schema[keyword];
        const auto in_place = [&](const Node *applied) {
            if (applied != nullptr)
                node.in_place.push_back(applied);
            return applied;
        };
        if (keyword == "$ref")
            return {all_of({in_place(node_of(references_.target_of(schema)))})};
        if (relay::is_one_of(keyword, {"allOf", "anyOf", "oneOf"})) {
            const Nodes nodes = nodes_of(given);
            std::ranges::for_each(nodes, in_place);
            return {keyword == "allOf" || nodes.empty() ? all_of(nodes) : alternatives(keyword, nodes)};
        }
        if (keyword == "not")
            return {negation(in_place(node_of(given)))};
        if (keyword == "if")
            return {conditional(in_place(node_of(given)), in_place(node_at(schema, "then")),
                                in_place(node_at(schema, "else")))};
        if (relay::is_one_of(keyword, {"dependencies", "dependentRequired", "dependentSchemas"})) {
            require(given.is_object(), "must be an object");
            std::vector<Check> checks;
            for (const auto &[name, needs] : given.items())
                checks.push_back(
                    if_present(name, needs.is_array() ? required_check(needs) : all_of({in_place(node_of(needs))})));
            return checks;
        }
        if (keyword == "unevaluatedItems" || keyword == "unevaluatedProperties") {
            node.needs_evaluated = true;
            return {unevaluated(keyword == "unevaluatedItems" ? Json::value_t::array : Json::value_t::object,
                                node_of(given))};
        }
        return {member_check(schema, keyword)};
    }

    // Keywords that work together make one check, at the first of them that the schema has.
    Check member_check(const Json &schema, const std::string &keyword)
    {
        const auto leads = [&](std::initializer_list<const char *> group) {
            const auto *first = std::ranges::find_if(group, [&](const char *name) { return schema.contains(name); });
            return first != group.end() && keyword == *first;
        };
        if (leads({"properties", "patternProperties", "additionalProperties"}))
            return properties(named_nodes(schema, "properties"), pattern_nodes(schema),
                              node_at(schema, "additionalProperties"));
        if (keyword == "items" && schema[keyword].is_array())
            return items(nodes_of(schema[keyword]), node_at(schema, "additionalItems"));
        if (leads({"prefixItems", "items"}))
            return items(keyword == "items" ? Nodes() : nodes_of(schema[keyword]), node_at(schema, "items"));
        if (keyword == "contains")
            return contains(node_of(schema[keyword]), number_of(schema.value("minContains", Json(1))),
                            schema.contains("maxContains") ? number_of(schema["maxContains"]) : HUGE_VALL);
        if (keyword == "propertyNames")
            return property_names(node_of(schema[keyword]));
        return assertion(keyword, schema[keyword], host_);
    }

    NamedNodes named_nodes(const Json &schema, const char *keyword)
    {
        NamedNodes nodes;
        if (schema.contains(keyword)) {
            require(schema[keyword].is_object(), "must be an object");
            for (const auto &[name, member] : schema[keyword].items())
                nodes[name] = node_of(member);
        }
        return nodes;
    }

    PatternNodes pattern_nodes(const Json &schema)
    {
        PatternNodes nodes;
        for (const auto &[pattern, node] : named_nodes(schema, "patternProperties"))
            nodes.emplace_back(checked(postgres_pattern(pattern), host_), node);
        return nodes;
    }

    // How many subschemas apply to one value. A reference to itself never ends.
    static std::int64_t expansion_of(const Node &node, int depth, std::map<const Node *, std::int64_t> &known)
    {
        constexpr std::int64_t max_nodes = 1'000'000;
        if (const auto found = known.find(&node); found != known.end())
            return found->second;
        if (depth > max_json_depth)
            throw std::invalid_argument(
                "its references are recursive without descending into the value, or more than 64 levels deep");
        std::int64_t total = 1;
        for (const Node *applied : node.in_place)
            total += expansion_of(*applied, depth + 1, known);
        if (total > max_nodes)
            throw std::invalid_argument("its references apply more than a million subschemas to one value");
        return known[&node] = total;
    }

    Validator::Host host_;
    Dialect dialect_;
    References references_;
    std::map<const Json *, Node> nodes_;
    std::deque<const Json *> pending_;
    const Node *root_;
    bool ignores_keywords_ = false;
};

} // namespace outbox::schema
