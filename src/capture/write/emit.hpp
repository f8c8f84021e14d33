// Writes an event that no rule has made. Server regime.
#pragma once

#include "log/write/append.hpp"

namespace outbox::capture {

// Checks custom headers, and removes the reserved ones.
Jsonb *take_headers(Jsonb *given);

// Checks the arguments from event_type to headers, of which the first two must not be null. `first` is the place of
// event_type. Needs the rights of the log's owner.
log::NewEvent event_of_arguments(FunctionCallInfo fcinfo, int first);

void check_event_type(const text *type);

// Returns the event_id. If that was given and is already known, it does nothing, and returns the given pointer itself.
const pg_uuid_t *emit_event(log::NewEvent event);

} // namespace outbox::capture
