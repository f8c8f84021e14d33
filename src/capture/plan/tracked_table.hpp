// A tracked table, for functions that make events of its rows without its trigger firing: its plan, and its rows as
// the trigger would see them. Server regime.
#pragma once

#include "capture/plan/capture_triggers.hpp"

namespace outbox::capture {

// Opens it as open_target() does, and refuses who may not make events of its rows: the owner's SQL may be part of them.
// For a partition, that includes the owner of the partitioned table.
Relation open_tracked(Oid table);

// Compiled in the current memory context. Raises what is wrong with the rule. `complete` receives the rule with its
// defaults.
CapturePlan *plan_of(const Trigger &trigger, Relation table, Rule *complete = nullptr);

// A row of the table, made of a JSON object: a value of its composite type. What the object leaves out is taken from
// `base`, or null.
Datum row_of_json(Relation table, Datum base, bool no_base, Datum json);

// A slot that holds the row: a value of the table's composite type, which must outlive the slot's use.
TupleTableSlot *slot_of_row(Relation table, Datum row);

} // namespace outbox::capture
