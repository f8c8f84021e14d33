// Reads a table in key order, one chunk per transaction. Server regime; needs SPI and the rule's context.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
#include "utils/rel.h"
}

namespace outbox::capture {

// All null before the first chunk. The bounds are lists of SQL constants.
struct ScanPosition {
    const char *key;   // describes the key columns; the scan restarts if they change
    const char *after; // the last key that was read
    const char *last;  // the highest key at the start; later rows have their own events
};

struct Chunk {
    int scanned;
    List *rows; // slots of those that passed the filter; valid until SPI_finish
};

// Locks the rows FOR SHARE, and advances the position. Only a chunk of one row waits for its lock, so the scan never
// waits for a row while it holds another. A larger chunk raises lock_not_available instead.
Chunk lock_next_chunk(Relation table, const char *filter, int size, ScanPosition *position);

// The planner's estimate.
std::int64_t estimated_rows(Oid table);

} // namespace outbox::capture
