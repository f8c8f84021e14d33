// The counters of a lane. Plain C++.
#pragma once

#include "stats/histogram.hpp"
#include "stats/rate.hpp"

namespace outbox::stats {

// What outbox.reset_stats() sets to zero.
struct LaneCounts {
    std::int64_t counted_since; // all times are TimestampTz, 0: never
    std::int64_t published;     // messages handed to the broker, repeats included
    std::int64_t confirmed;
    std::int64_t returned;
    std::int64_t refused;
    std::int64_t republished;  // published again by this worker
    std::int64_t filtered;     // events that the relay's filter left out
    std::int64_t discarded;    // events that no queue took, given up by on_unroutable "discard"
    std::int64_t order_breaks; // events confirmed after a later one of their key
    std::int64_t bytes;        // of bodies published
    std::int64_t reconnects;
    std::int64_t last_error_at;
    char last_error[512];
    Rate delivered;          // events confirmed
    Histogram delays;        // of each of them, from its capture on
    Histogram commit_delays; // from the commit, where that is known (log/commit_time.hpp), or else from the capture
};

} // namespace outbox::stats
