// The highest event id that this database knows of: what the clock must never fall behind.
#pragma once

#include "log/event.hpp"
#include "pg/postgres.hpp"

namespace outbox::log {

// Looks in the slices' id indexes (visible or not: a prepared transaction may hold the highest one) and in outbox.slice
// (what was truncated); waits for a slice that is being truncated. 0 if there is none. `event` is outbox.event's OID.
EventId highest_logged_id(Oid event);

// In the tables that a dump includes: above those only if one was restored, which may happen at any time. Never waits.
EventId highest_restored_id();

} // namespace outbox::log
