// With synchronous replication, holds events back until the standby has flushed their commits (G3).
//
// Visibility does not prove that. A commit becomes visible without the standby when its wait is canceled, when the
// session lowered synchronous_commit, and after a restart.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>

namespace outbox::log {

class StandbyGate {
  public:
    using Clock = std::chrono::steady_clock;

    // Call after reading events, whose commits are then flushed locally.
    void close(Clock::time_point now);
    // Opens the gate if the standby has caught up. Returns whether it is open.
    bool poll();

    bool is_closed() const { return closed_since_.has_value(); }
    // Whether it has been closed for so long that users should be told.
    bool is_overdue(Clock::time_point now) const { return closed_since_ && now - *closed_since_ >= overdue_after; }
    // When to poll again. The interval grows with the wait.
    Clock::time_point next_poll(Clock::time_point now) const;

  private:
    static constexpr std::chrono::seconds overdue_after{1};

    std::uint64_t awaited_ = 0; // a WAL position
    std::optional<Clock::time_point> closed_since_;
};

} // namespace outbox::log
