// What outbox.alter_rule() and a repeated outbox.track() do with a table's current rule. Server regime.
#pragma once

#include "capture/plan/plan.hpp"

namespace outbox::capture {

// The table's rule with the keys of `changes` replaced. "verbs", "mask", "enrich" and "lists" are merged by member, and
// null removes a member of the last three. Raises undefined_object unless outbox.track() tracks the table.
// With `warn`, it reports a search_path that it has reset.
Jsonb *merged_rule(Relation table, Jsonb *changes, bool warn);

// Only one table can have the contract of a prefix. If this one is the copy that has replaced that table, it gets it.
void take_over_contract(const Rule &rule);

// Recommends "serialize": "commit" to a rule that reads tables and has made no choice.
void recommend_commit(Relation table, const Rule &rule, const CapturePlan &plan);

} // namespace outbox::capture
