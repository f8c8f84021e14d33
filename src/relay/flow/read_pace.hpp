// How often a lane that is caught up reads the log. Plain C++.
//
// A read costs many times as much as an event, so a busy lane lets events gather instead of reading after each commit.
// This is a token bucket: commits that are rarer than `interval` on average are read immediately.
// A read that also finds events of other lanes takes two tokens, because those lanes are reading too.
// With the option "linger", there is also no read for that long after one that has found events.
#pragma once

#include <algorithm>
#include <chrono>
#include <utility>

namespace outbox::relay {

class ReadPace {
  public:
    using Time = std::chrono::steady_clock::time_point;

    explicit ReadPace(std::chrono::milliseconds linger = {}) : linger_(linger) {}

    // At most two intervals after the last read, or `linger`.
    Time next() const { return std::max(next_, found_at_ + linger_); }
    void count_read(Time now, bool found_other_lanes)
    {
        next_ = std::clamp<Time>(next_, now - (burst - 1) * interval, now) + (found_other_lanes ? 2 : 1) * interval;
    }
    void count_events(Time now) { found_before_ = std::exchange(found_at_, now); }

    // While events keep coming, the lane will probably have read again by this time. Otherwise it is in the past.
    Time expected_by() const
    {
        const auto gap = linger_ + longest_busy_gap;
        return found_at_ - found_before_ <= gap ? found_at_ + gap : Time::min();
    }

  private:
    static constexpr std::chrono::milliseconds interval{2};
    static constexpr int burst = 4;
    static constexpr std::chrono::milliseconds longest_busy_gap{10};
    std::chrono::milliseconds linger_;
    Time next_{};
    Time found_at_{};
    Time found_before_{};
};

} // namespace outbox::relay
