// The keeper's part of outbox.history(). C++ regime.
#pragma once

namespace outbox::retention {

// Samples the counters of the destinations, if a minute has passed since the last time. A failure is only a warning,
// because the keeper's other work matters more.
void record_history_if_due();

} // namespace outbox::retention
