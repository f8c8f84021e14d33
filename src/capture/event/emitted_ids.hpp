// outbox.emitted: the event ids that are not derived from their event's id. Server regime.
#pragma once

#include "log/write/append.hpp"

namespace outbox::capture {

// False if an event of this event_id was emitted before.
bool claim_event_id(const pg_uuid_t *event_id, log::EventId id);

// Records the final id of an event that waited for the commit, or for its time.
void move_event_id(const pg_uuid_t *event_id, log::EventId id);

} // namespace outbox::capture
