// Snapshot events of existing rows. A row stays locked from before it is read until its event commits, so the event is
// ordered among the row's changes like one of them. Server regime.
#pragma once

#include "log/event.hpp"
#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
#include "utils/jsonb.h"
#include "utils/rel.h"
}

namespace outbox::capture {

// A table is read in key order, one chunk per transaction.
// All null before the first chunk. The bounds are lists of SQL constants.
struct ScanPosition {
    const char *key;   // describes the key columns; the scan restarts if they change
    const char *after; // the last key that was read
    const char *last;  // the highest key at the start; later rows have their own events
};

// The planner's estimate.
std::int64_t estimated_rows(Oid table);

struct Backfill {
    Oid table;
    Oid owner;          // who must still own the rule; the filter runs as this role
    const char *filter; // a SQL expression
    Jsonb *headers;
    ScanPosition position;
    std::function<bool(const log::EventView &)> is_wanted; // by the receiver. It sees the type, entity and context.
    bool reached_user_code;                                // so an error may quote rows
};

struct Snapshots {
    int scanned;
    int emitted;
    log::EventId last_event;
    bool finished;
    const char *event_type; // these two: null if it depends on the row
    const char *entity_type;
};

// Emits the next rows, at most `size`, and advances the position. Size 0 only checks the table and the filter,
// and warns of what the backfill will ignore.
Snapshots emit_snapshots(Backfill *backfill, int size);

} // namespace outbox::capture
