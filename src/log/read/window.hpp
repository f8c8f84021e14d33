// Reads the log window by window (C++ regime). See docs/internals/architecture.md, "The window algorithm".
//
// Must be called inside a transaction with no snapshot pushed; it takes its own and leaves none behind.
#pragma once

#include "log/read/event_sink.hpp"
#include "log/read/position.hpp"

#include <cstddef>
#include <functional>

namespace outbox::log {

class WindowReader {
  public:
    // Starts at a position: what is outstanding there comes first.
    // limit: nothing is read that is not visible in it; the position must not be beyond it.
    explicit WindowReader(Position position, std::optional<Snapshot> limit = std::nullopt);

    struct Limits {
        std::int64_t rows;               // per chunk
        std::size_t bytes;               // of payload per chunk; one event always fits
        const bool *is_enough = nullptr; // the sink may set it, to end the chunk after its event
    };

    // How a chunk ended. `all_read`: nothing visible is left behind it. `more`: a limit was reached.
    enum class Chunk { all_read, more };

    // Calls sink once per event of the next chunk, in reading order. Before it returns, every transaction
    // whose events it showed is flushed to disk on this server (G3). If sink throws or the server raises,
    // the reader's position is as before the call; pg::Error for the latter.
    // The screen gets the head of each event first (event_row.hpp). If it returns false, the payload is not fetched,
    // and the sink is not called.
    Chunk read(const Limits &limits, const EventSink::Function &sink, const EventSink::Screen &screen = {});

    // Like read(), but for all transactions that `ahead` sees beyond the open window (overtaking.hpp).
    void read_ahead(Position ahead, const EventSink::Function &sink, const EventSink::Screen &screen);

    // The event is settled, so reading will pass over it. Requires that no other is `ahead`.
    void settle_ahead(EventId id) { position_.ahead = id; }

    // True while the events read are those that were outstanding at the start.
    bool rereading() const;

    // Everything up to the limit has been read.
    bool at_limit() const;

    // The position behind what has been read. Its `outstanding` holds what of the starting position's
    // outstanding ids has not been read again yet; the caller adds its own unsettled events.
    const Position &position() const { return position_; }

  private:
    Position position_;
    std::optional<Snapshot> limit_;
};

} // namespace outbox::log
