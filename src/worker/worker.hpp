// What launcher, keeper and lane have in common: how they are registered, how they start, wait, and run a
// transaction.
#pragma once

#include "pg/guard.hpp"
#include "pg/postgres.hpp"
#include "worker/waits.hpp"

#include <chrono>

extern "C" {
#include "postmaster/bgworker.h"
}

namespace outbox::relay {

// What all workers share, filled in. The server restarts none of them by itself but the launcher.
BackgroundWorker describe_worker(const char *function, const char *type, const std::string &name);

// First thing in a worker: signal handlers, and the form of its log lines. SIGTERM asks it to stop (stop_requested),
// SIGHUP to read settings again.
void begin_worker();

// SIGTERM ends the statement that runs as well, with an error: for workers that lose nothing by it.
void end_statements_on_stop(bool enabled = true);

// Connects to a database (InvalidOid: to none, for the shared catalogs only) and pins the settings that would
// otherwise come from the database, its roles or postgresql.conf and could break a worker's own queries.
void connect_to_database(Oid database);

// Restores the settings that user code expects. Call it in a GUC nest level that will be rolled back. Server regime.
void unpin_settings();

bool stop_requested();

// Takes part in what every backend must: barriers, memory reports, settings after SIGHUP. At least once a second.
// Returns true if settings were read again. Throws pg::Error.
bool attend_server();

// Waits for the latch, at most `milliseconds`; ends the process if the postmaster has died.
void wait_for_latch(long milliseconds, Wait wait);
void wait_for_latch(std::chrono::steady_clock::time_point deadline, Wait wait);

// What pg_stat_activity shows between transactions.
void set_resting_activity(const std::string &activity);

void begin_transaction(const char *activity);
void commit_transaction();
void abort_transaction();

// Runs body (C++ regime) in a transaction of its own, with no snapshot pushed, and commits it; rolls it back if
// body throws. activity is what pg_stat_activity shows meanwhile.
template <typename F>
void in_transaction(const char *activity, F &&body)
{
    begin_transaction(activity);
    try {
        body();
        commit_transaction();
    } catch (...) {
        abort_transaction();
        throw;
    }
}

// While it lives, a statement that waits or works for longer ends with an error (query_canceled). Zero: no limit.
class StatementLimit {
  public:
    explicit StatementLimit(std::chrono::milliseconds limit);
    ~StatementLimit();
    StatementLimit(const StatementLimit &) = delete;
    StatementLimit &operator=(const StatementLimit &) = delete;
};

// Warns, at most once a minute, that outbox_relay.max_lanes leaves no room for `what`.
void warn_of_max_lanes(const char *what);

// Somebody holds a lock on our tables for longer than lock_timeout, or is dropping the extension: the next look tells.
bool passes_by_itself(const pg::Error &error);

// Locks that make a worker the only one of its kind, held until the process ends. No SQL can take them.
bool lock_keeper_role();
bool lock_lane(int relay_id, int lane);

// Releases the session locks of user code, and restores the worker's own, which pg_advisory_unlock_all() releases too.
// Server regime, inside a transaction.
void release_advisory_locks();

} // namespace outbox::relay
