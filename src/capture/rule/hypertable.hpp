// TimescaleDB's hypertables. A hypertable has no rows of its own: they lie in inheritance children, its chunks.
// TimescaleDB copies the hypertable's row triggers to each chunk, so a chunk is captured as a partition is. Unlike the
// server, it does not mark these triggers as copies. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// Whether this database has TimescaleDB's catalog. Cheap, unlike the others, which read that catalog.
bool has_hypertables();

bool is_hypertable(Oid table);

// Whether this transaction has created the hypertable, or altered it.
bool is_new_hypertable(Oid table);

// InvalidOid: the table is no chunk.
Oid hypertable_of(Oid table);

// The hypertable from which TimescaleDB has copied this row trigger. InvalidOid: it is the table's own trigger.
Oid hypertable_of_trigger(Oid table, const char *trigger);

} // namespace outbox::capture
