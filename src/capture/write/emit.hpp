// Writes an event that no rule has made. Server regime.
#pragma once

#include "log/append.hpp"

namespace outbox::capture {

// Returns the event_id. Does nothing if that was given and is already known. Needs the rights of the log's owner.
const pg_uuid_t *emit_event(log::NewEvent event);

} // namespace outbox::capture
