// The table outbox.lost_trigger: the triggers of tracked and adopted tables that some other command has removed.
//
// A rule is stored only in its triggers, so a table without them would look as if it had never been tracked. These rows
// keep the problem in outbox.health(), and keep the rule for the repair. The callers need no privilege on the table.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/rel.h"
#include "utils/reltrigger.h"
}

namespace outbox::capture {

// `rule` is null for the trigger of an adopted table, and `comment` if the trigger has none.
void record_lost_trigger(Oid table, const char *name, const char *rule, const char *comment);

// Returns true if the table had lost any. Otherwise it writes nothing, so that a repeated outbox.track() does not.
bool forget_lost_triggers(Oid table);

// Forgets the triggers that exist again, and gives them their comments back. Also forgets those of dropped tables.
void forget_settled_losses();

// The names of the columns that were added or altered since the row trigger was lost, when no rule followed them.
List *columns_changed_since_loss(Oid table);

// The row trigger of outbox.track(). If that is lost, a stand-in with its last rule. Null: the table is not tracked.
const Trigger *find_rule_trigger(Relation table);

} // namespace outbox::capture
