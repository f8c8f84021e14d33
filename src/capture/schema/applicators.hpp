// The keywords that apply subschemas, which the compiler passes in as nodes. Plain C++.
#pragma once

#include "capture/schema/assertions.hpp"

#include <map>

namespace outbox::schema {

using Nodes = std::vector<const Node *>;
using NamedNodes = std::map<std::string, const Node *>;
using PatternNodes = std::vector<std::pair<std::string, const Node *>>;

inline Check all_of(Nodes nodes)
{
    return [nodes = std::move(nodes)](const Json &value, Visit &visit) {
        return std::ranges::all_of(nodes, [&](const Node *node) { return visit.apply(*node, value); });
    };
}

// anyOf and oneOf. The alternative that got furthest into the value explains a failure best.
inline Check alternatives(const std::string &keyword, Nodes nodes)
{
    return [keyword, nodes = std::move(nodes)](const Json &value, Visit &visit) {
        const bool only_one = keyword == "oneOf";
        std::size_t matching = 0;
        Validator::Violation furthest{std::string(visit.path()), ""};
        for (const Node *node : nodes) {
            if (visit.apply(*node, value))
                matching++;
            else if (visit.run().violation.path.size() > furthest.path.size())
                furthest = visit.run().violation;
            if (matching > 0 && !only_one && !visit.collects())
                break;
        }
        if (only_one ? matching == 1 : matching > 0)
            return true;
        visit.fail("Value matches ", matching, " of the alternatives of ", keyword, ".");
        if (matching == 0 && !furthest.reason.empty())
            visit.run().violation = furthest;
        return false;
    };
}

inline Check negation(const Node *node)
{
    return [node](const Json &value, Visit &visit) {
        return !visit.test(*node, value, visit.path()) || visit.fail("Value matches a schema that \"not\" forbids.");
    };
}

// The branches may be null.
inline Check conditional(const Node *condition, const Node *then, const Node *otherwise)
{
    return [=](const Json &value, Visit &visit) {
        const Node *branch = visit.apply(*condition, value) ? then : otherwise;
        return branch == nullptr || visit.apply(*branch, value);
    };
}

inline Check if_present(const std::string &name, Check check)
{
    return [name, check = std::move(check)](const Json &value, Visit &visit) {
        visit.run().spend(1);
        return !value.contains(name) || check(value, visit);
    };
}

// properties, patternProperties and additionalProperties, which may be null.
inline Check properties(NamedNodes named, PatternNodes by_pattern, const Node *additional)
{
    const auto check_member = [named = std::move(named), by_pattern = std::move(by_pattern), additional](
                                  const std::string &name, const Json &member, std::size_t position, Visit &visit) {
        const auto found = named.find(name);
        bool is_described = found != named.end();
        if (is_described && !visit.descend(*found->second, member, position, name))
            return false;
        for (const auto &[pattern, node] : by_pattern)
            if (matches(pattern, name, visit)) {
                is_described = true;
                if (!visit.descend(*node, member, position, name))
                    return false;
            }
        return is_described || additional == nullptr || visit.descend(*additional, member, position, name);
    };
    return [check_member](const Json &value, Visit &visit) {
        std::size_t position = 0;
        return !value.is_object() ||
               std::ranges::all_of(value.get_ref<const Json::object_t &>(), [&](const auto &entry) {
                   return check_member(entry.first, entry.second, position++, visit);
               });
    };
}

inline Check property_names(const Node *node)
{
    return [node](const Json &value, Visit &visit) {
        return !value.is_object() ||
               std::ranges::all_of(value.get_ref<const Json::object_t &>(), [&](const auto &entry) {
                   return visit.test(*node, entry.first, "") ||
                          visit.fail("Property name ", Json(entry.first), " is not allowed.");
               });
    };
}

// `rest` may be null.
inline Check items(Nodes first, const Node *rest)
{
    return [first = std::move(first), rest](const Json &value, Visit &visit) {
        for (std::size_t i = 0; value.is_array() && i < value.size(); i++)
            if (const Node *node = i < first.size() ? first[i] : rest;
                node != nullptr && !visit.descend(*node, value[i], i, i))
                return false;
        return true;
    };
}

inline Check contains(const Node *node, long double least, long double most)
{
    return [=](const Json &value, Visit &visit) {
        if (!value.is_array())
            return true;
        std::size_t count = 0;
        for (std::size_t i = 0; i < value.size(); i++)
            count += visit.descend(*node, value[i], i, i) ? 1 : 0;
        return (count >= least && count <= most) || visit.fail("Array has ", count, " items that match \"contains\".");
    };
}

inline Check unevaluated(Json::value_t type, const Node *node)
{
    return [=](const Json &value, Visit &visit) {
        if (value.type() != type)
            return true;
        std::size_t position = 0;
        for (const auto &member : value.items()) {
            if (!visit.has_evaluated(position) && !visit.descend(*node, member.value(), position, member.key()))
                return false;
            position++;
        }
        return true;
    };
}

} // namespace outbox::schema
