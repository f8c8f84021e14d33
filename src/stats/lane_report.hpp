// What is known of each lane, from both who know: the database has its relay, its position and what lies before it; the
// lane itself shows the rest (lane_stats.hpp). C++ regime, inside a transaction.
#pragma once

#include "stats/backlog.hpp"
#include "stats/lane_stats.hpp"

#include <optional>
#include <string>
#include <vector>

namespace outbox::stats {

struct LaneReport {
    std::string relay;
    int lane;
    std::string state;
    std::int64_t since;
    std::string detail; // empty: none
    Backlog backlog;
    std::int64_t parked; // of the whole relay, in the report of lane 0. So are the next two
    std::int64_t dead;
    std::int64_t discarded; // by hand
    LaneStats shown;        // by the lane; all zero if it never ran
};

std::vector<LaneReport> report_lanes(std::optional<int> only_relay = {});

} // namespace outbox::stats
