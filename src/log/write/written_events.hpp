// What a transaction remembers of its events, so that its commit wakes only the lanes that can want them
// (worker/commit_wakeup.hpp). Server regime.
#pragma once

#include "log/write/append.hpp"

#include <span>

namespace outbox::log {

// Called once after the commit of a transaction that wrote events: they are visible then. Must not raise an
// error. Null: nothing is called. It gets their kinds (event_kind.hpp), and the hashes of their keys, or the ID of an
// event without one. An empty list stands for any value.
extern void (*on_events_committed)(std::span<const std::uint32_t> kinds, std::span<const std::uint64_t> keys);

void note_event_written(const NewEvent &event, EventId id);

// For a writer that will wait until every lane of a relay has passed the current transaction.
void wake_lanes_of_all_keys();

} // namespace outbox::log
