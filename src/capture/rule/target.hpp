// The table that is tracked: whether it can be, and the triggers it has. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "catalog/pg_trigger.h"
#include "utils/rel.h"
#include "utils/reltrigger.h"
}

namespace outbox::capture {

// "!" sorts before letters and digits: triggers fire in the order of their names, and an AFTER trigger that
// changes the row again must come after ours.
inline constexpr const char *row_trigger_name = "!outbox_capture";
inline constexpr const char *truncate_trigger_name = "!outbox_capture_truncate";

// Raises wrong_object_type unless it is a table whose changes can be captured.
void check_capturable(Relation relation);

// Opens it with AccessShareLock, and refuses what is no table whose changes can be captured, or is not the
// caller's to track.
Relation open_target(Oid table);

// Refuses a partition or chunk whose trigger is a copy of its parent's: the parent is the tracked table.
void refuse_tracked_partition(Relation table);

// Refuses what would capture a change twice, and a trigger of our names that is not ours.
void refuse_other_capture_triggers(Relation table);

// Refuses a table with a partition that has a rule of its own: the server would put the table's in its place, but for
// TRUNCATE.
void refuse_captured_partitions(Relation table);

// AFTER ROW triggers that fire before ours see and make changes out of order.
void warn_of_earlier_triggers(Relation table);

// Null if there is none. It is a copy, because any invalidation of the table frees the relation cache's triggers.
const Trigger *find_trigger(Relation table, const char *name);
// A copy of its row in pg_trigger; null if there is none.
const FormData_pg_trigger *trigger_row(Oid trigger);
// InvalidOid if there is none.
Oid trigger_oid(Relation table, const char *name);

// These two also accept the name that the row trigger has on a shard (citus.hpp).
bool is_row_trigger_name(const char *name);
Oid row_trigger_oid(Relation table);

// Those of its children do not count.
bool has_own_rows(Relation table);

// Schema and name, quoted.
const char *qualified_name(Relation table);

} // namespace outbox::capture
