// Writes to outbox.tally.
#pragma once

#include "relay/flow/tally.hpp"

namespace outbox::relay {

// In the transaction of the record of progress that passes the events (C++ regime). Throws pg::Error.
void record_tally(int relay_id, int lane, const Tally &tally);

// Lets traces tell these events from delivered ones. Throws pg::Error.
void record_discarded(int relay_id, const std::vector<std::int64_t> &ids);

// SQL that does what record_tally() does for the rows of a query, which have an id and an event_type. $1 is the relay.
#define OUTBOX_TALLY(rows)                                                                                             \
    "INSERT INTO outbox.tally (slice, relay_id, lane, minute, event_type, events)"                                     \
    " SELECT (SELECT slice FROM outbox.slice WHERE writing), $1::integer, 0,"                                          \
    "        timestamptz 'epoch' + id / 60000000 * interval '1 minute', event_type, count(*)"                          \
    "   FROM " rows " GROUP BY 4, 5"

} // namespace outbox::relay
