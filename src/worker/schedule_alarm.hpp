// How the scheduler learns of new events without polling.
//
// Its slot in the registry has a time before which no event is due, apart from those that the scheduler already knows.
// A commit lowers that time, and wakes the scheduler only if it did. Times are TimestampTz.
#pragma once

#include "worker/registry.hpp"

namespace outbox::worker {

inline constexpr std::int64_t any_time = std::numeric_limits<std::int64_t>::min();
inline constexpr std::int64_t never = std::numeric_limits<std::int64_t>::max();

// The current transaction has scheduled an event. Server regime.
void set_alarm_at_commit(std::int64_t time);
// The session that commits a prepared transaction does not know what that has scheduled.
void set_alarm_after_commit_prepared();

// Returns whether the alarm was later.
bool lower_alarm(relay::WorkerSlot &scheduler, std::int64_t time);
// When the wall clock reaches that time, unless it is set meanwhile. At most an hour from now.
relay::Clock::time_point on_steady_clock(std::int64_t time);

} // namespace outbox::worker
