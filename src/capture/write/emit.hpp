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

// Whether a given event_id goes into outbox.emitted. Random IDs spread over that table's whole index, so after a
// checkpoint nearly each one writes a full page to the WAL. An ID that is trusted to be new is neither looked up nor
// recorded.
enum class GivenId : std::uint8_t { record, trust };

// Returns the event_id. If that was given and is already known, it does nothing, and returns the given pointer itself.
const pg_uuid_t *emit_event(log::NewEvent event, GivenId given_id = GivenId::record);

} // namespace outbox::capture
