// What the start and the end of a batch change in shared memory and in the server log. C++ regime.
#pragma once

#include "consumer/settle.hpp"

namespace outbox::consumer {

// Calls settle(), and logs the events that are now dead.
Settlement end_batch(const Batch &batch, const Outcome &outcome);

// These require the registry's lock. They raise no error, so a transaction callback can call them.
void report_taken(const SharedLane &lane, const Batch &batch);
void report_committed(const SharedLane &lane, const Batch &batch, const Settlement &settlement);
// The client's transaction no longer has the lane. `detail` is for outbox.stats().
void report_released(const SharedLane &lane, const char *detail);
// A client is there, but could not get the lane's locks.
void report_blocked(const SharedLane &lane);
// The same for so long that outbox.stats() should say so.
void report_locked(const SharedLane &lane);
// Whether the batch that this session has taken still waits for the synchronous standby. That outlasts the batch.
void report_standby(const SharedLane &lane, bool is_overdue);
// After a look that has found nothing to deliver.
void report_empty(const SharedLane &lane, const Batch &batch);

} // namespace outbox::consumer
