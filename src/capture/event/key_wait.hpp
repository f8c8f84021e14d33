// How a transaction waits for the locks of key_lock.hpp.
//
// A commit takes these locks, and so does PREPARE TRANSACTION. A transaction manager, however, expects no PREPARE to
// wait for another transaction: it may commit the prepared holder only after this PREPARE has returned. The server
// cannot see that half of the cycle. So a PREPARE looks at its blockers each time it has waited for twice
// deadlock_timeout, and fails as a deadlock if they lead to a prepared transaction. All other waits have no limit.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "storage/lock.h"
#include "utils/resowner.h"
}

namespace outbox::capture {

// For the utility hook, before PREPARE TRANSACTION. The server does not tell a commit's work which of the two it is in.
void note_prepare();

void acquire_key_lock(const LOCKTAG &tag, LOCKMODE mode, ResourceOwner owner);

} // namespace outbox::capture
