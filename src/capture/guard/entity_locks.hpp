// Keeps a migration that changes several tables of one rule from deadlocking with the application.
//
// A write to a tracked table also takes ACCESS SHARE on the other tables of its rule: those of its lists, and those
// that its SQL reads. If a migration holds one of them exclusively, the writer waits with its own table locked, and the
// migration's next command then waits for the writer. So before the first such command, the migration takes SHARE ROW
// EXCLUSIVE on the tables that those writers write. They then wait before they hold anything, as they would have had to
// anyway. Readers continue.
//
// The migration has not asked for these locks, so they must do no harm. It takes all of them or none, never queues for
// one, and continues without them after a second. It takes none that its role could not take with LOCK TABLE.
//
// One command can be such a migration by itself. The server locks a partitioned table and then waits for its
// partitions, while the rule makes the writer of a partition wait for the partitioned table. So a command that needs
// several tables of a rule gets them together here, and holds none of them while it waits.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "tcop/utility.h"
}

namespace outbox::capture {

// Before a utility statement runs.
void lock_entities(Node *statement, ProcessUtilityContext context);

} // namespace outbox::capture
