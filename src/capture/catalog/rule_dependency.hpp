// Whether the SQL of a rule can depend on a change. The answer comes from its text: compiling it would wait for locks
// on every table that it reads. What the SQL reaches only through a function body is not seen. Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/rule/rule.hpp"

namespace outbox::capture {

enum class Dependency : std::uint8_t {
    none,
    own,   // on the rule's table, or on a type
    other, // on another relation or a function
};

Dependency sql_dependency(const Rule &rule, const SchemaChange &change);

// These two take a list of SchemaChange. The second returns the StoredRules that the changes can concern at all.
bool may_depend_on_any(const Rule &rule, List *changes);
List *rules_near(List *changes);

} // namespace outbox::capture
