// A commit wakes only the lanes that can want its events.
//
// A committing backend does not evaluate filters. Instead, each lane lists the kinds of events (log/event_kind.hpp)
// that its filter has rejected, and sleeps through commits that wrote only those. It also sleeps through commits whose
// keys all belong to other lanes of its relay, up to a limit. It passes over such events with its next read or poll, so
// a wrong entry costs only latency.
#pragma once

#include "pg/shared_area.hpp"

#include <span>

namespace outbox::worker {

pg::SharedArea lane_interests_area();

// After a commit that wrote events of these kinds and keys; empty: of any. Also wakes a keeper that awaits the first
// event.
void wake_lanes(std::span<const std::uint32_t> kinds, std::span<const std::uint64_t> keys);

// In a worker, before it takes the snapshot for reading the log, so that any later commit wakes it.
void await_commits();
// In a worker that could do nothing with new events.
void ignore_commits();

// In the lane. Its list starts empty whenever the hash of the filter or the number of lanes changes.
void declare_interest(int slot, std::size_t filter_hash, int lanes);
void ignore_kind(int slot, std::uint32_t kind);

} // namespace outbox::worker
