// The receiver of the events that a lane reads. Plain C++.
#pragma once

#include "relay/flow/parked_row.hpp"
#include "transport/publisher.hpp"

namespace outbox::relay {

struct Now {
    transport::Clock::time_point steady;
    WallTime wall;
    static Now read() { return {transport::Clock::now(), wall_now()}; }
};

class Intake {
  public:
    using Time = transport::Clock::time_point;
    virtual ~Intake() = default;

    // Copies what delivery needs. The claim may be dropped and the event read again.
    virtual Claim make_claim(const log::EventView &event, Time now) const = 0;
    // Takes an event from the log.
    virtual void add(Claim claim, WallTime now) = 0;
    // See Publisher::fails_by_route().
    virtual bool fails_by_route(const std::string & /*route*/) const { return true; }

  protected:
    static Claim claim_of(const log::EventView &event, PooledMessage message, Time now)
    {
        const std::size_t bytes = message->body.size();
        return {.id = event.id,
                .key = ordering_key_of(event),
                .bytes = bytes,
                .origin = Origin::of(event.workspace_id.value_or(""), event.event_type),
                .created_at = event.created_at,
                .committed_at = event.committed_at,
                .claimed_at = now,
                .message = std::move(message)};
    }
};

} // namespace outbox::relay
