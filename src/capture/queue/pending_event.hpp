// An event that waits for the commit, and its form in the spool. Server regime.
#pragma once

#include "capture/plan/plan.hpp"
#include "capture/queue/row_order.hpp"
#include "log/write/append.hpp"

namespace outbox::capture {

struct PendingEvent {
    log::NewEvent event; // without a payload while the rule's queries have yet to run
    CapturePlan *plan;   // null: from outbox.emit(). A plan outlives the transaction that used it (plan_cache.hpp).
    Oid table;
    Oid trigger;
    std::int64_t position; // among the events and changes of the transaction
    bool is_failure;       // it only holds the place of the recorded failure whose id is event.id
    bool has_trusted_id;   // its event_id stays out of outbox.emitted
    RowOrder order;

    // Only for an event without a payload. TOAST pointers stay valid: DDL flushes the pending events first.
    Operation operation;
    HeapTuple old_row;
    HeapTuple new_row;
};

// Appends to a record whose length is aligned.
void encode_event(StringInfo record, const PendingEvent &pending);

// The record is aligned, and the result points into it.
PendingEvent decode_event(char *record);

} // namespace outbox::capture
