// Keeps a migration that changes several tables of one entity from deadlocking with the application.
//
// A write to one table of a rule with lists also takes ACCESS SHARE on the others, in its trigger. If a migration holds
// one of them exclusively, the writer waits with its own table locked, and the migration's next command then waits for
// the writer. So before the first such command, the migration takes SHARE ROW EXCLUSIVE on all tables of the entity.
// Writers then wait before they hold anything, as they would have had to anyway. Readers of the other tables continue.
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
