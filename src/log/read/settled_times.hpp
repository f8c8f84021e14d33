// When events were settled: the first record of a lane's progress that settles an event says so. Plain C++.
#pragma once

#include "log/read/progress.hpp"

#include <functional>
#include <vector>

namespace outbox::log {

// Made for many questions, one after the other: neighbours in the log have neighbouring records.
class SettledTimes {
  public:
    // The lane's records from a seq on, so many at most.
    using Load = std::function<std::vector<Progress>(std::int64_t seq, std::int64_t count)>;

    SettledTimes(std::int64_t newest_seq, Load load) : newest_(newest_seq), load_(std::move(load)) {}

    // Of an event that the newest record settles (TimestampTz); nullopt: the first one that did is gone.
    std::optional<std::int64_t> of(EventId id, std::uint64_t xid);

  private:
    void look_up(EventId id, std::uint64_t xid);

    std::int64_t newest_;
    Load load_;
    std::optional<Progress> oldest_; // that there is
    std::vector<Progress> records_;  // the first does not settle the event last asked for, the last does
};

} // namespace outbox::log
