// The events that wait for the end of the transaction: those of rules with "serialize": "commit", and all events after
// the first of them, so that the transaction's events keep their order. The changes of coalescing rules wait here too,
// and become events only then (merged_events.hpp).
//
// At commit the application has taken all its row locks. The queue then locks the ordering keys in sorted order, runs
// the rules' queries and writes the events. A transaction that holds these locks waits for no row, so they add no
// deadlock.
//
// Every event leaves the queue through held_events.hpp, which needs no commit: it waits only for the outer statement.
//
// Server regime.
#pragma once

#include "capture/queue/entity_change.hpp"
#include "capture/queue/pending_event.hpp"

namespace outbox::capture {

// True while a statement runs that could remove the rows of a queued event, such as a TRUNCATE whose BEFORE trigger
// writes.
inline bool writes_immediately = false;

bool has_pending_events(); // including changes and held events
bool has_pending_changes();

void queue_event(PendingEvent pending);

// Does not flush, because a change of a row may take several calls. Call flush_if_immediate() after the last.
void queue_change(const CapturePlan &plan, EntityChange change);
void flush_if_immediate();

// Writes the pending events now and returns their number. The keys stay locked until the transaction ends, so the
// statements that follow can deadlock on them. Rolling back to an earlier savepoint makes the events pending again.
// In a trigger, it may leave the changes of lists for later (change_queue.hpp). Held events stay while a statement
// is changing rows.
std::int64_t flush_pending_events();
// The same, but it does nothing in a function that a flush has called.
void flush_unless_flushing();

// For the end of the outermost statement. Writes the held events, unless some of its events wait for the commit.
void release_held_events();

} // namespace outbox::capture
