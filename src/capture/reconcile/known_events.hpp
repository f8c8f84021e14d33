// What the log tells about the entities of one type: the latest event of each, read once and looked up often. The log
// has no index by entity: asking it for each row would read it for each row.
//
// Server regime. Needs an SPI connection, and lives in the memory context it was read in.
#pragma once

#include "log/event.hpp"
#include "pg/postgres.hpp"

extern "C" {
#include "datatype/timestamp.h"
#include "lib/stringinfo.h"
#include "utils/hsearch.h"
}

namespace outbox::capture {

struct KnownEvents {
    const text *entity_type;
    HTAB *latest;
    StringInfo snapshot; // as text; the events of the transactions that it sees have been read
};

// Reads the events from this id on.
KnownEvents read_known_events(const text *entity_type, log::EventId since);

// Reads all events of these entities: an array of texts.
KnownEvents read_events_of(const text *entity_type, Datum entity_ids);

// The highest id of an event of the entity; 0: there is none. Only what was read counts.
log::EventId latest_event(const KnownEvents &known, const text *entity_id);

// There is an event of the entity that was made at this time or later; only what was read counts.
bool has_event_since(const KnownEvents &known, const text *entity_id, TimestampTz time);

// Reads the events that other transactions have committed since the last call.
void catch_up(const KnownEvents &known);

// Adds an event of this transaction.
void add_own_event(const KnownEvents &known, const text *entity_id);

} // namespace outbox::capture
