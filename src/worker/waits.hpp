// What workers wait for, as pg_stat_activity tells it. The names are known from PostgreSQL 17 on; before that, the
// activity that a worker shows while it rests has to do.
#pragma once

#include <cstdint>

namespace outbox::relay {

enum class Wait : std::uint8_t {
    connection, // a lane: the broker's answer while it connects
    retry,      // for the time of its next try
    events,     // for something to publish
    confirms,   // for the broker to confirm what is in flight
    room,       // may publish no more for now: the broker, a watched queue or max_rate holds it back
    lanes,      // the keeper: for something to look after
    databases,  // the launcher: the same
    archive,    // the archiver: for its command
    drain,      // a session, in outbox.drain_destination()
};

// What the server knows it by. Throws pg::Error.
std::uint32_t wait_event(Wait wait);

// Shows the wait while it lives, where the server does not know that this process waits.
class ShownWait {
  public:
    explicit ShownWait(Wait wait);
    ~ShownWait();
    ShownWait(const ShownWait &) = delete;
    ShownWait &operator=(const ShownWait &) = delete;
};

} // namespace outbox::relay
