// Limits the work that a lane spends on parked events which keep failing. Plain data; it reads no clock.
//
// A route backs off only while nothing succeeds. If one tenant's events fail beside the successes of others, tens of
// thousands may be due all the time. So after a failure, only a few are loaded, and one more for each success. And once
// their failures outnumber their successes by a burst, they are tried at a fixed rate. New events are not limited.
#pragma once

#include "base/failure_policy.hpp"

#include <algorithm>

namespace outbox {

// The smallest load must be too few to begin a backoff, which would return the rest untried. Rests end only at
// multiples of the step, so that a reader whose every failure ends its load wakes up once for several failures.
template <int FailuresPerSecond, std::size_t SmallestLoad, int StepMilliseconds>
class BasicRetryPace {
  public:
    using Time = FailurePolicy::Time;
    static constexpr std::chrono::milliseconds time_per_failure{1000 / FailuresPerSecond};
    static constexpr std::chrono::milliseconds slow_failure{100};
    static constexpr auto burst_time = 100 * time_per_failure;

    // Both are for events that were parked, whether they had been tried before or not.
    void failed(Time now)
    {
        load_ = SmallestLoad;
        rests_until_ = std::clamp(rests_until_ + time_per_failure, now - burst_time, now + burst_time);
    }
    // Beside a slow failure, loading costs little. The caller can then choose among more events.
    void failure_took(Time::duration time)
    {
        load_ += load_ == 0 ? 0 : static_cast<std::size_t>(std::clamp<std::int64_t>(time / slow_failure, 0, 10) * 100);
    }
    void succeeded()
    {
        load_ += load_ == 0 ? 0 : 1;
        rests_until_ = std::max(rests_until_ - time_per_failure, Time{});
    }

    std::size_t load_size(std::size_t wanted) const { return load_ == 0 ? wanted : std::min(load_, wanted); }
    // A longer rest is from a clock that was set back.
    Time next_load(Time now) const
    {
        using Step = std::chrono::duration<std::int64_t, std::ratio<StepMilliseconds, 1000>>;
        return rests_until_ > now + burst_time ? now : Time(std::chrono::ceil<Step>(rests_until_));
    }

  private:
    std::size_t load_ = 0; // 0: no limit
    Time rests_until_{};
};

using RetryPace = BasicRetryPace<50, 16, 1>;
// A failure ends a consumer's batch, so each costs a transaction, and the rest of its load was read in vain.
using ConsumerPace = BasicRetryPace<10, 4, 500>;

} // namespace outbox
