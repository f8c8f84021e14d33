// How many events a lane has yet to settle (C++ regime, inside a transaction).
//
// After hours without a broker there are millions, and counting them would take longer than anybody waits who asks what
// is wrong. So the lanes that are behind share a budget of 100,000 rows. Beyond a lane's share, the number is estimated
// from a sample of the log's pages. A session keeps its estimates for a second, because one scrape asks several times.
#pragma once

#include "pg/query.hpp"

#include <cstdint>
#include <string>

namespace outbox::stats {

// A lane, and its newest record of progress, as texts.
struct LanePosition {
    std::string relay_id;
    std::string lane;
    int lanes;      // of its relay
    bool takes_all; // of the log: it is the only lane, and has no filter
    std::string done;
    pg::Value upper;
    pg::Value last_id;
    std::string outstanding;
    bool is_dormant; // it is unused, and has no backlog
};

struct Backlog {
    std::int64_t events;
    std::int64_t oldest; // since when the oldest has waited, as TimestampTz; 0: there is none
};

// In the order of the positions.
std::vector<Backlog> count_backlogs(const std::vector<LanePosition> &positions);

} // namespace outbox::stats
