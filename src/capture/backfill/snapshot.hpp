// Snapshot events of existing rows. A row stays locked from before it is read until its event commits, so the event is
// ordered among the row's changes like one of them. Server regime.
#pragma once

#include "capture/backfill/key_scan.hpp"
#include "log/event.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::capture {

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
