// Says when a handler or transform gets the newest untried keys instead of the oldest. Plain C++; it reads no clock.
//
// The lane normally keeps the log's order, because a handler with foreign keys expects an issue before its comment. But
// a run of events that fail slowly would hold up all behind it. So while the failures of untried events take most of
// the lane's time, each failure of the oldest gives the newest a turn that lasts as long.
#pragma once

#include "relay/flow/parked_row.hpp"

namespace outbox::relay {

class SlowTurns {
  public:
    bool is_turn_of_newest(WallTime now) const { return counted_to_ <= now && now < turn_ends_at_; }

    void first_try_failed(WallTime began, WallTime now)
    {
        const auto lost = std::clamp<WallTime::duration>(lost_ - (began - counted_to_), {}, most_lost);
        if (!is_turn_of_newest(began) && lost >= least_lost)
            turn_ends_at_ = now + (now - began);
        lost_ = lost + (now - began);
        counted_to_ = now;
    }

    // A failed retry or a batch that was rolled back counts neither as lost time nor as a part of a turn.
    void leave_out(WallTime began, WallTime now)
    {
        if (is_turn_of_newest(began))
            turn_ends_at_ += now - began;
        counted_to_ += now - began;
    }

    void end_turn() { turn_ends_at_ = {}; }

  private:
    static constexpr std::chrono::milliseconds least_lost{250};
    static constexpr std::chrono::seconds most_lost{2};

    WallTime::duration lost_{}; // to failures, less all other time
    WallTime counted_to_{};
    WallTime turn_ends_at_{};
};

} // namespace outbox::relay
