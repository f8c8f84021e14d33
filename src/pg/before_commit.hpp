// Work that waits for the end of the transaction, and may plan queries or call users' functions.
//
// Such work must not run in a transaction callback: postgres_fdw, for one, may have committed by then. A commit closes
// portals earlier, after the deferred triggers, and expects user code there. So the tasks run when a hidden portal is
// closed. A deferred trigger would also do, but SET CONSTRAINTS fires it early and it makes ALTER TABLE fail.
//
// A task has a snapshot and the session's statement_timeout, which a commit otherwise lacks. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

// Runs the task once before the transaction commits or is prepared, however often it is added until then. It also runs
// if the savepoint in which it was added is rolled back, so it has to find out itself what is left to do.
void before_commit(void (*task)());

// CLOSE ALL also closes the hidden portal. While the tasks are held, that does not run them.
void hold_commit_tasks(bool held);

} // namespace outbox::pg
