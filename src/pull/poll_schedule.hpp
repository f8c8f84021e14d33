// How long a pull waits between two reads that leave no row pending. Plain C++.
//
// A source that has just had a row is likely to get another, so the pause is a quarter of the idle time, up to the
// option max_poll_delay. A read can also be expensive although it finds nothing: it skips every row that was deleted
// since the oldest snapshot at the source. The pause then grows, so that reads take about 2.5% of a core there.
// search_start.hpp avoids most such reads if the table has a serial column.
#pragma once

#include <algorithm>
#include <array>
#include <chrono>

namespace outbox::pull {

class PollSchedule {
  public:
    using Milliseconds = std::chrono::milliseconds;
    static constexpr Milliseconds shortest_pause{10};
    static constexpr Milliseconds default_longest_pause{250};

    void note_search(std::chrono::microseconds time) { searches_[count_++ % searches_.size()] = time; }

    static Milliseconds pause_after(std::chrono::nanoseconds idle_time, Milliseconds longest)
    {
        return std::clamp(std::chrono::floor<Milliseconds>(idle_time) / 4, shortest_pause, longest);
    }

    static Milliseconds pause_for(std::chrono::microseconds search)
    {
        return search < ordinary_search ? Milliseconds(0) : std::chrono::ceil<Milliseconds>(search * pause_per_search);
    }

    // Only the fastest of the last searches counts, because one may have waited for a lock.
    Milliseconds pause_for_cost() const { return pause_for(std::ranges::min(searches_)); }

  private:
    static constexpr Milliseconds ordinary_search{5}; // 2% of the default pause
    static constexpr int pause_per_search = 40;

    std::array<std::chrono::microseconds, 3> searches_{};
    std::size_t count_ = 0;
};

} // namespace outbox::pull
