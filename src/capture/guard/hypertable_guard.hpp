// Guards what TimescaleDB does to tables with our triggers. It creates triggers, moves rows and drops chunks by calling
// the server's functions directly, so neither the utility hook nor an event trigger sees it. The object access hook
// does. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// After any trigger but an internal one was created.
void guard_timescale_trigger(Oid oid);

// Before any relation is dropped.
void guard_dropped_chunk(Oid relation);

} // namespace outbox::capture
