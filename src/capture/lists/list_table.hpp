// The table of a list, and the trigger that reports its changes.
//
// The trigger holds no copy of the rule. It is a constraint trigger FROM the rule's table, so the server keeps that
// reference through renames and dumps, and drops the trigger with either table. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

extern "C" {
#include "utils/reltrigger.h"
}

namespace outbox::capture {

inline constexpr const char *list_trigger_function = "capture_list";

// The schema and name in the list's key "table". It is taken literally unless it has a dot or a double quote.
RangeVar *name_of_list_table(const ListRule &list);

// Looks the name up in the rule's search_path. InvalidOid: there is no such table.
Oid find_list_table(const Rule &rule, const ListRule &list, LOCKMODE mode);

// Locks it until the transaction ends. Raises an error if it is missing, or cannot hold a list.
Relation open_list_table(const Rule &rule, const ListRule &list);

// The list's condition as a rule of the list's table, to compile or edit it. The two share the condition's text.
Rule condition_rule(const Rule &rule, const ListRule &list, Oid table);

// A list of Trigger: the row triggers that report changes of this table to the lists of others.
List *list_triggers(Relation table);

// The one that reports to `parent`; null: none.
const Trigger *find_list_trigger(Relation table, Oid parent);

// The hint for a table without a rule of its own: `usual`, unless it holds a list.
const char *hint_for_untracked(Relation table, const char *usual);

// Raises feature_not_supported for a hypertable that would have a list, or hold one.
[[noreturn]] void refuse_lists_of_hypertable(Oid hypertable);

} // namespace outbox::capture
