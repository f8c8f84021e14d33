// How often a lane that is caught up reads the log. Plain C++.
//
// A read costs many times as much as an event, so a busy lane lets events gather instead of reading after each commit.
// This is a token bucket: commits that are rarer than `interval` on average are read immediately.
// A read that also finds events of other lanes takes two tokens, because those lanes are reading too.
#pragma once

#include <algorithm>
#include <chrono>

namespace outbox::relay {

class ReadPace {
  public:
    using Time = std::chrono::steady_clock::time_point;

    // At most two intervals after the last read.
    Time next() const { return next_; }
    void count_read(Time now, bool found_other_lanes)
    {
        next_ = std::clamp<Time>(next_, now - (burst - 1) * interval, now) + (found_other_lanes ? 2 : 1) * interval;
    }

  private:
    static constexpr std::chrono::milliseconds interval{2};
    static constexpr int burst = 4;
    Time next_{};
};

} // namespace outbox::relay
