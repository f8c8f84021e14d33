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
    Oid owner;          // who must still own the table; the filter runs as this role
    const char *filter; // a SQL expression
    Jsonb *headers;
    ScanPosition position;
};

struct Snapshots {
    int scanned;
    int emitted;
    log::EventId last_event;
    bool finished;
    const char *event_type; // null: it depends on the row
    const char *entity_type;
};

// Emits the next rows, at most `size`, and advances the position. Size 0 only checks the table and the filter.
Snapshots emit_snapshots(Backfill *backfill, int size);

} // namespace outbox::capture
