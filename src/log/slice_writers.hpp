// The newest transaction that wrote to each slice, in shared memory. It lets a lane that is caught up query one slice
// instead of all. Databases may share entries, which only makes the answer more cautious.
#pragma once

#include "pg/shared_area.hpp"

#include <cstdint>
#include <optional>

namespace outbox::log {

constexpr int slice_count = 8;

pg::SharedArea slice_writers_area();

// Call before the transaction commits or is prepared.
void note_slice_writer(int slice, std::uint64_t xid);

// A slice that holds all events of transactions from `xid` on; nullopt if that is not certain. The answer holds for
// snapshots taken before the call.
std::optional<int> only_slice_since(std::uint64_t xid);

} // namespace outbox::log
