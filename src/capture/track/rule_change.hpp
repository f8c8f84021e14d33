// What outbox.alter_rule() and a repeated outbox.track() do with a table's current rule. The new rule never publishes a
// hidden column, or loses a contract or a list, without a warning. Server regime.
#pragma once

#include "capture/plan/plan.hpp"

namespace outbox::capture {

// The table's rule with the keys of `changes` replaced. "verbs", "mask", "enrich" and "lists" are merged by member, and
// null removes a member of the last three. Raises undefined_object unless outbox.track() tracks the table.
// With `warn`, it reports a search_path that it has reset.
Jsonb *merged_rule(Relation table, Jsonb *changes, bool warn);

// Warns if the new rule publishes a column that the table's current rule hides, or omits its contract or lists.
void warn_of_lost_protection(Relation table, const Rule &rule);

// Recommends "serialize": "commit" to a rule that reads tables and has made no choice.
void recommend_commit(Relation table, const Rule &rule, const CapturePlan &plan);

} // namespace outbox::capture
