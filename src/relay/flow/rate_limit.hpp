// At most so many events a second, at even distances. Plain C++.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>

namespace outbox::relay {

class RateLimit {
  public:
    using Time = std::chrono::steady_clock::time_point;

    // What a lane that woke up late has missed is made up for, but no more: nothing is saved up for a burst.
    static constexpr std::chrono::milliseconds made_up_for{20};

    // 0: no limit.
    explicit RateLimit(double events_per_second) : distance_(events_per_second > 0 ? 1 / events_per_second : 0) {}

    bool allows(Time now) const { return now >= next_; }
    // When the next event may go out. Past: at once.
    Time next() const { return next_; }

    void published(std::size_t events, Time now)
    {
        const std::chrono::duration<double> taken = static_cast<double>(events) * distance_;
        next_ = std::max(next_, now - made_up_for) + std::chrono::duration_cast<Time::duration>(taken);
    }

  private:
    std::chrono::duration<double> distance_; // between two events
    Time next_{};
};

} // namespace outbox::relay
