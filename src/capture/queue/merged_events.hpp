// Turns the queued changes of coalescing rules into one event per entity. One sort groups the changes by entity, and a
// second puts the events into the order of their first changes. Server regime.
#pragma once

#include "capture/queue/sorted_events.hpp"

namespace outbox::capture {

// The entities are locked, and a snapshot is active.
SortedEvents merge_changes(RecordSort *changes);

} // namespace outbox::capture
