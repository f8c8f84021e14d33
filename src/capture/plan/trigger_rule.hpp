// The rule in the argument of a capture trigger, as outbox.track() or a migration wrote it. Server regime.
#pragma once

#include "capture/plan/plan.hpp"

extern "C" {
#include "utils/reltrigger.h"
}

namespace outbox::capture {

// Raises what is wrong with the argument itself, whatever the table looks like.
Rule parse_trigger_rule(const Trigger &trigger);

// The table that the trigger was created on: the trigger of a partition or chunk is a copy of its parent's.
Oid table_of_rule(const Trigger &trigger, Relation relation);

// Merging needs every change of a row, and the triggers of lists find the rule by this name.
void require_tracking_trigger(const Trigger &trigger);

// Completes and compiles it for the table that the trigger is on, in the current memory context: a partition's trigger
// speaks for the table it was created on, and one for TRUNCATE for no row.
CapturePlan *compile_trigger_rule(Rule *rule, const Trigger &trigger, Relation table);

} // namespace outbox::capture
