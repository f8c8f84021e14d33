// Completes pending events and passes them on to the log. Server regime.
#pragma once

#include "capture/queue/held_events.hpp"
#include "capture/queue/sorted_events.hpp"
#include "capture/queue/spool.hpp"

namespace outbox::capture {

// Takes the events that are in the spool at the call and writes the merged ones between them. Returns how many it
// appended to the log; `held` has the others. Their keys are locked, and a snapshot is active.
std::int64_t write_pending(Spool *spool, SortedEvents *merged, HeldEvents *held);

} // namespace outbox::capture
