// Keeps a bulk write from delaying the events that are committed after it. While a reader is busy with a large window,
// this looks for later transactions, and lets the reader take those first that may overtake (overtaking.hpp).
//
// That needs the keys of the whole window. So they are scanned only if the window takes long and a later event waits.
// C++ regime, inside a transaction with no snapshot pushed.
#pragma once

#include "log/read/overtaking.hpp"

#include <chrono>

namespace outbox::log {

class Lookahead {
  public:
    // Call it before each read. Returns the position for WindowReader::read_ahead(), if there is one. The limits are
    // those of an Overtaking.
    std::optional<Position> look(const Position &position, std::size_t max_events, std::size_t max_bytes);

  private:
    using Clock = std::chrono::steady_clock;
    struct Window {
        Overtaking overtaking;
        Snapshot seen; // by the last look
        Clock::time_point next_look;
        bool is_scanned = false;
    };
    static std::optional<Position> look_beyond(const Position &position, Window &window);

    std::optional<Window> window_;
};

} // namespace outbox::log
