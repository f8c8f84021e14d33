// What workers are told when a transaction ends: wishes count if it commits, and not if it rolls back.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::relay {

// Relays were changed, or the extension was dropped: workers of this database look again.
void announce_relay_change_at_commit();

// This database needs its keeper.
void request_keeper_at_commit();

// Whether a prepared transaction of this database has called one of the two above. If so, the session that runs a
// COMMIT PREPARED must tell the workers.
bool has_prepared_relay_change();

// A webhook or job was changed. COMMIT PREPARED wakes every lane anyway.
void wake_webhooks_and_jobs_at_commit();

// Databases were created, dropped or renamed: the launcher looks at the list again.
void request_database_scan_at_commit();

// However the transaction ends, the database that it holds (registry.hpp) is released then.
void release_database_at_end(Oid database);

} // namespace outbox::relay
