// One call of outbox.reconcile(), as its two parts see it: recorded failures (reconcile.cpp), and rows that were
// changed without an event (untold_rows.cpp).
//
// An event tells what the row is now, not what it was: the row is locked first and the event's id taken then, so that
// no later change of it can come before. Each row has a subtransaction, so that one that fails does not stop the
// others.
//
// Server regime; needs an SPI connection, and search_path pg_catalog.
#pragma once

#include "capture/plan/capture_triggers.hpp"
#include "capture/event/new_event.hpp"
#include "capture/reconcile/row_lookup.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/uuid.h"
}

namespace outbox::capture {

struct Reconciliation {
    Relation table;
    const Trigger *trigger;
    CapturePlan *plan;
    RowLookup lookup;
    bool knows_events; // what those of the log told may be compared with the rows
    Jsonb *headers;    // of each event
    ReturnSetInfo *result;
    MemoryContext row_memory; // of one row's work
    std::int64_t kept;        // rows that failed again
    const char *first_error;
};

// The event for one row, if there is one.
struct Emitted {
    bool done;
    const char *reason;
    log::NewEvent event;
    pg_uuid_t event_id;
};

// The row as it is now. A soft-deleted one is deleted. Of an update it is not known what the row was.
Change change_of_present(const CapturePlan &plan, TupleTableSlot *row, Operation operation);

// A row that is not there any more, as far as anybody is to hear.
Change change_of_gone(const CapturePlan &plan, TupleTableSlot *row);

bool make(const Reconciliation &run, const Change &change, Emitted *emitted);

void append(const Reconciliation &run, Emitted *emitted);

// Its entity, as the event of the row would name it.
text *entity_id_of(const Reconciliation &run, TupleTableSlot *row);

// Adds it to what the call returns.
void put_row(const Reconciliation &run, const Emitted &emitted);

// Runs the work of one row in memory of its own, and counts its event. Returns the error, if there was one.
template <typename F>
ErrorData *for_one_row(Reconciliation *run, std::int64_t *count, F &&emit)
{
    CHECK_FOR_INTERRUPTS();
    MemoryContextReset(run->row_memory);
    MemoryContext caller = MemoryContextSwitchTo(run->row_memory);
    Emitted emitted{};
    ErrorData *error = pg::attempt([&] { emit(&emitted); });
    if (error != nullptr) {
        run->kept++;
        if (run->first_error == nullptr)
            run->first_error = MemoryContextStrdup(caller, error->message != nullptr ? error->message : "none given");
    } else if (emitted.done) {
        put_row(*run, emitted);
        (*count)++;
    }
    MemoryContextSwitchTo(caller);
    return error;
}

} // namespace outbox::capture
