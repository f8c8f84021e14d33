// Tells a large run of bad events from an outage. C++ regime; the object is plain data.
//
// A lane stops reading once it has parked max_parked events without a success, so that the backlog of an outage stays
// in the log. But one tenant's failed import looks the same. So the lane tries a few events from the end of the log,
// one a second. A probe that fails leaves no trace. One that succeeds becomes log::Position::ahead, and the lane reads
// on to it.
//
// A probe must be the oldest undelivered event of its key. No index says that, so a search reads the keys of the
// backlog.
#pragma once

#include "log/read/window.hpp"

#include <array>
#include <chrono>

namespace outbox::relay {

class LogProbes {
  public:
    using Clock = std::chrono::steady_clock;

    Clock::time_point next_at() const { return next_at_; }
    // Shows the next probe to the sink, if there is one. `is_wanted` says whether an event is the lane's. Requires what
    // WindowReader::read() does, that the reader's position has nothing `ahead`, and that outbox.parked is up to date.
    void read_next(int relay_id, const log::WindowReader &reader, const log::EventSink::Screen &is_wanted,
                   const log::EventSink::Function &sink);

  private:
    void search(int relay_id, log::WindowReader reader, const log::EventSink::Screen &is_wanted);

    std::array<log::EventId, 8> candidates_;
    std::size_t count_ = 0;
    log::EventId searched_to_;
    Clock::time_point next_at_{};
    Clock::time_point next_search_{};
    Clock::time_point next_repeat_{}; // of the events up to searched_to_
};

} // namespace outbox::relay
