// When transactions that wrote events committed: the delay of a lane counts from there, and no row can say it, for it
// is written before. Kept in shared memory for the last 65536 transactions; of older ones, of those committed by COMMIT
// PREPARED, and of those before the server was started, it is not known.
//
// Server regime.
#pragma once

#include "pg/shared_area.hpp"

extern "C" {
#include "access/transam.h"
#include "datatype/timestamp.h"
}

namespace outbox::log {

pg::SharedArea commit_times_area();

// The transaction commits now: it cannot fail but by the server's own doing.
void note_commit(FullTransactionId xid);

// 0: not known.
TimestampTz commit_time(FullTransactionId xid);

} // namespace outbox::log
