// Rows of events, from a query's executor to a function, one by one: a row is shown and forgotten before the next one
// is fetched, so memory does not depend on how many there are. Server regime.
#pragma once

#include "log/event.hpp"
#include "pg/postgres.hpp"

extern "C" {
#include "access/xlogdefs.h"
#include "executor/spi.h"
#include "nodes/params.h"
}

namespace outbox::log {

// Called once for each event. Must not throw. False ends the stream at once.
using Show = bool (*)(void *context, const EventView &event);

struct StreamLimits {
    std::int64_t rows;
    std::size_t bytes;               // of payload; one event always fits
    const bool *is_enough = nullptr; // once Show has made it true, its event is the last
    // Gets the head of each event (event_row.hpp) first, with the same context. If it returns false, the event is not
    // fetched or shown, and counts only as a row.
    Show screen = nullptr;
};

struct StreamResult {
    bool limited;        // a limit ended it: there may be more
    std::int64_t shown;  // events, including those that were screened out
    EventId last;        // the last one shown, if any was
    XLogRecPtr flush_to; // the commits of all shown lie before it
};

// Runs the plan, which selects all columns of events in ascending order of id, in the active snapshot. A plan that
// names them by a star takes up those that an ALTER TABLE adds. Between SPI_connect and SPI_finish.
StreamResult stream_events(SPIPlanPtr plan, ParamListInfo parameters, const StreamLimits &limits, Show show,
                           void *context);

// Such a query that is planned once in a process.
struct EventQuery {
    const char *sql;
    int parameter_count;
    Oid parameter_types[2];
    SPIPlanPtr plan; // null: not yet
};

// The same in a snapshot of its own, inside a transaction.
StreamResult run_event_query(EventQuery *query, ParamListInfo parameters, const StreamLimits &limits, Show show,
                             void *context);

// Locks the tables of a saved plan, then pushes a new snapshot. The order matters: pg_repack and ALTER TABLE rewrite
// rows under a new transaction id, so a snapshot from before the wait for their lock would miss committed events.
void lock_and_push_snapshot(SPIPlanPtr plan);

} // namespace outbox::log
