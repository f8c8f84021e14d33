// The durable position of a lane: append-only rows of outbox.progress, of which the newest one counts (C++ regime,
// inside a transaction of the caller).
#pragma once

#include "log/read/position.hpp"

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace outbox::log {

struct Progress {
    std::int64_t seq = 0;     // numbers the records of a lane
    std::int64_t settled = 0; // events settled by the lane in its life
    EventId highest;          // read so far: no settled id lies above it
    Position position;
    // Of a record that was loaded: when it was made (TimestampTz), and on which timeline of the server.
    std::int64_t recorded_at = 0;
    std::uint32_t timeline = 0;
};

// The timeline that the server writes on. A new one begins where it was restored or promoted.
std::uint32_t current_timeline();

// The newest record; nullopt: the lane has none yet. Throws pg::Error, or std::invalid_argument if one cannot be read.
std::optional<Progress> load_progress(int relay_id, int lane);
// So many, from the one with that seq on, or the next.
std::vector<Progress> load_records(int relay_id, int lane, std::int64_t seq, std::int64_t count);

// Writes the record; its seq must be higher than that of the lane's last one. Throws pg::Error.
void record_progress(int relay_id, int lane, const Progress &progress);

} // namespace outbox::log
