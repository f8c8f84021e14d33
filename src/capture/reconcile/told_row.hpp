// A row as an event told of it, to be compared with the row as it is now. Server regime; needs an SPI connection, and
// search_path pg_catalog.
#pragma once

#include "capture/plan/change.hpp"
#include "log/write/append.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::capture {

struct Told {
    const char *event_type;
    bool is_clear;  // false: it did not tell all that there is now, or cannot be looked into, or is gone from the log
    Jsonb *changed; // the members of its data that are others now, as they were; null: none
};

// What an event told is the business of whoever may read the log; and of the table's owner, if only his tables are
// tracked as this entity.
bool may_know_events(Oid owner, const text *entity_type);

// The keys and the tenant of an event. Nothing: it is gone from the log.
std::optional<log::NewEvent> context_of_event(log::EventId event);

// `now`: a payload of the same entity.
Told compare_with_event(log::EventId event, const text *now);

// The row as it is now, but for these members of data. Null: what they were cannot be told, for they are masked, or no
// text of their type.
TupleTableSlot *told_row(const CapturePlan &plan, Relation table, TupleTableSlot *present, Jsonb *changed);

} // namespace outbox::capture
