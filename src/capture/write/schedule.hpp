// Stores an event in outbox.scheduled_event, from where the scheduler moves it to the log. Server regime.
#pragma once

#include "log/write/append.hpp"

extern "C" {
#include "datatype/timestamp.h"
}

namespace outbox::capture {

// Is told the time of each event that the current transaction schedules. module.cpp sets it.
extern void (*on_event_scheduled)(std::int64_t time);

// For a row of an adopted table. It is emit_event(), but an event for a later time is scheduled, under a key that is
// made from its event_id. Returns false if that event_id was already known. Needs the rights of the log's owner.
bool emit_or_schedule(log::NewEvent event, TimestampTz deliver_at, const char *role);

} // namespace outbox::capture
