// An event that waits for the commit, and its form in the spool. Server regime.
#pragma once

#include "capture/plan/plan.hpp"
#include "capture/queue/spool.hpp"
#include "log/write/append.hpp"

namespace outbox::capture {

struct PendingEvent {
    log::NewEvent event; // without a payload while the rule's queries have yet to run
    CapturePlan *plan;   // null: from outbox.emit(). A plan outlives the transaction that used it (plan_cache.hpp).
    Oid table;
    Oid trigger;

    // Only for an event without a payload. TOAST pointers stay valid: DDL flushes the pending events first.
    Operation operation;
    HeapTuple old_row;
    HeapTuple new_row;
};

void push_event(Spool *spool, const PendingEvent &pending);

// The result points into the current memory context.
PendingEvent pop_event(Spool *spool);

} // namespace outbox::capture
