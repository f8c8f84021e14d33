// outbox.emitted: the event ids that are not derived from their event's id. Its primary key lets only the first event
// with an event_id through, also between concurrent transactions. Server regime.
#pragma once

#include "log/write/append.hpp"

namespace outbox::capture {

// False if an event of this event_id was emitted before.
bool claim_event_id(const pg_uuid_t *event_id, log::EventId id);

// Records the final id of an event that waited for the commit.
void move_event_id(const pg_uuid_t *event_id, log::EventId id);

// The same for events that waited for their time, as arrays of uuid and bigint. A statement for each event would take
// longer than the rest of its release.
void move_event_ids(Datum event_ids, Datum ids);

} // namespace outbox::capture
