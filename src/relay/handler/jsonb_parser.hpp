// Turns an event's JSON text into jsonb. The server's parser copies each string byte by byte, which took a quarter of a
// handler's time. This one accepts only ordinary objects, and leaves all other text and every syntax error to the
// server's. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::relay {

// Returns what jsonb_in() would. The text is in the database's encoding.
Datum parse_jsonb(const char *text);

} // namespace outbox::relay
