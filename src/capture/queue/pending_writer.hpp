// Completes pending events and appends them to the log. Server regime.
#pragma once

#include "capture/queue/merged_events.hpp"
#include "capture/queue/spool.hpp"

namespace outbox::capture {

// Takes the events that are in the spool at the call and writes the merged ones between them. Returns how many it
// wrote. Their keys are locked, and a snapshot is active.
std::int64_t write_pending(Spool *spool, MergedEvents *merged);

} // namespace outbox::capture
