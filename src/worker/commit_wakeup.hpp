// A commit wakes only the lanes that can want its events.
//
// A committing backend does not evaluate filters. Instead, each lane lists the kinds of events (log/event_kind.hpp)
// that its filter has rejected, and sleeps through commits that wrote only those. It passes over them with its next
// poll, so a wrong entry costs only latency.
#pragma once

#include "log/event.hpp"
#include "pg/shared_area.hpp"

#include <span>

namespace outbox::worker {

pg::SharedArea ignored_kinds_area();

// After a commit that wrote events of these kinds; empty: of any. Also wakes a keeper that awaits the first event.
void wake_lanes(std::span<const std::uint32_t> kinds);

// In a worker, before it takes the snapshot for reading the log, so that any later commit wakes it.
void await_commits();
// In a worker that could do nothing with new events.
void ignore_commits();

// In the lane. Its list starts empty whenever the hash of the filter changes.
void use_filter(int slot, std::size_t filter_hash);
void ignore_kind(int slot, const log::EventView &event);

} // namespace outbox::worker
