#include "worker/worker.hpp"

#include "pg/advisory_lock.hpp"
#include "pg/compat.hpp"
#include "pg/roles/user_code.hpp"
#include "worker/latch.hpp"
#include "worker/notes.hpp"
#include "worker/server_log.hpp"

#include <csignal>

extern "C" {
#include "access/xact.h"
#include "commands/dbcommands.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/procsignal.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"
}

namespace outbox::relay {

namespace {

std::optional<LOCKTAG> role_lock;

bool lock_role(const LOCKTAG &role)
{
    if (!pg::call([&] { return LockAcquire(&role, ExclusiveLock, true, true) != LOCKACQUIRE_NOT_AVAIL; }))
        return false;
    role_lock = role;
    return true;
}

void end_statement()
{
    InterruptPending = 1;
    QueryCancelPending = 1;
}

// The server's timeouts come as a SIGINT of the process to itself. One that somebody else sent (pg_cancel_backend) must
// not break a transaction of ours: there is no statement of a user to cancel.
void on_cancel(SIGNAL_ARGS)
{
    const int saved_errno = errno;
    if (get_timeout_indicator(LOCK_TIMEOUT, false) || get_timeout_indicator(STATEMENT_TIMEOUT, false))
        end_statement();
    SetLatch(MyLatch);
    errno = saved_errno;
}

volatile std::sig_atomic_t stop_ends_statements = 0;

void on_stop(auto... signal)
{
    if (stop_ends_statements != 0)
        end_statement();
    worker::note_signal();
    SignalHandlerForShutdownRequest(signal...);
}

void on_reload(auto... signal)
{
    worker::note_signal();
    SignalHandlerForConfigReload(signal...);
}

std::string resting_activity;

void report_resting()
{
    pgstat_report_activity(STATE_IDLE, resting_activity.c_str());
}

struct PinnedSetting {
    const char *name;
    const char *value;
    bool for_handlers = false; // also holds while user code runs
};

// What ALTER DATABASE SET gives to every session is not meant for workers.
constexpr PinnedSetting pinned_settings[] = {
    {"role", "none", true},
    {"search_path", "pg_catalog, pg_temp"},
    {"session_replication_role", "origin", true},
    {"default_transaction_read_only", "off", true},
    {"default_transaction_isolation", "read committed", true},
    {"exit_on_error", "off", true},
    {"statement_timeout", "0", true},
    {"idle_in_transaction_session_timeout", "0", true},
    {"transaction_timeout", "0", true}, // since PostgreSQL 17
    // Someone may hold a lock on our tables for hours: a worker must still answer signals.
    {"lock_timeout", "1000"},
    // In a deadlock with DDL on our tables the worker notices first, and gives way. The server checks only once per
    // wait. If the DDL closes the cycle later, lock_timeout ends the wait, so that must not exceed the DDL's
    // deadlock_timeout, which is 1 s by default.
    {"deadlock_timeout", "10"},
    // Progress is recorded without waiting for the flush.
    {"synchronous_commit", "off", true},
    // The shape of the window queries (src/log/read/window_query.cpp) must not depend on statistics.
    {"plan_cache_mode", "force_generic_plan"},
    {"enable_seqscan", "off"},
    {"max_parallel_workers_per_gather", "0"},
    {"jit", "off"},
    // The first chunk of a huge window sorts a batch of rows: in memory.
    {"work_mem", "16MB"},
    {"row_security", "off"},
    {"DateStyle", "ISO"},
    {"default_toast_compression", pg::compat::fastest_compression},
};

std::array<const char *, std::size(pinned_settings)> unpinned_values;

} // namespace

BackgroundWorker describe_worker(const char *function, const char *type, const std::string &name)
{
    BackgroundWorker worker{};
    worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
    worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
    worker.bgw_restart_time = BGW_NEVER_RESTART;
    strlcpy(worker.bgw_library_name, "outbox_relay", sizeof(worker.bgw_library_name));
    strlcpy(worker.bgw_function_name, function, sizeof(worker.bgw_function_name));
    strlcpy(worker.bgw_type, type, sizeof(worker.bgw_type));
    strlcpy(worker.bgw_name, name.c_str(), sizeof(worker.bgw_name));
    return worker;
}

void begin_worker()
{
    begin_server_log();
    pqsignal(SIGTERM, on_stop);
    pqsignal(SIGHUP, on_reload);
    pqsignal(SIGINT, on_cancel);
    BackgroundWorkerUnblockSignals();
    // Until here the server has SIGHUP ignored: a reload since the fork, which gave this process its settings, was
    // missed.
    ConfigReloadPending = 1;
}

void end_statements_on_stop(bool enabled)
{
    stop_ends_statements = enabled ? 1 : 0;
}

void connect_to_database(Oid database)
{
    pg::call([&] {
        if (OidIsValid(database))
            BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, 0);
        else
            BackgroundWorkerInitializeConnection(nullptr, nullptr, 0);
        for (const PinnedSetting &setting : pinned_settings)
            if (const char *value = GetConfigOption(setting.name, true, false)) {
                unpinned_values[&setting - pinned_settings] = MemoryContextStrdup(TopMemoryContext, value);
                SetConfigOption(setting.name, setting.value, PGC_SUSET, PGC_S_OVERRIDE);
            }
        pg::disarm_fatal_settings();
        SetConfigOption("application_name", MyBgworkerEntry->bgw_name, PGC_USERSET, PGC_S_OVERRIDE);
        pgstat_report_appname(MyBgworkerEntry->bgw_name);
        report_resting();
    });
    if (OidIsValid(database))
        in_transaction("looking at the database", [] {
            set_log_database(pg::call([] { return get_database_name(MyDatabaseId); }));
            // A worker starts without this setting, so a rollback would have no value to restore.
            pg::call([] {
                SetConfigOption("session_authorization", GetUserNameFromId(GetUserId(), false), PGC_SUSET,
                                PGC_S_OVERRIDE);
            });
        });
}

void unpin_settings()
{
    for (const PinnedSetting &setting : pinned_settings)
        if (!setting.for_handlers)
            SetConfigOption(setting.name, unpinned_values[&setting - pinned_settings], PGC_SUSET, PGC_S_SESSION);
}

bool stop_requested()
{
    return ShutdownRequestPending != 0;
}

bool attend_server()
{
    if (!InterruptPending && !ConfigReloadPending)
        return false;
    return pg::call([] {
        CHECK_FOR_INTERRUPTS();
        if (!ConfigReloadPending)
            return false;
        ConfigReloadPending = false;
        ProcessConfigFile(PGC_SIGHUP);
        return true;
    });
}

void wait_for_latch(std::chrono::steady_clock::time_point deadline, Wait wait)
{
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - std::chrono::steady_clock::now());
    wait_for_latch(std::max<long>(left.count(), 0), wait);
}

void wait_for_latch(long milliseconds, Wait wait)
{
    const std::uint32_t event = wait_event(wait);
    pg::call([&] {
        worker::restore_latch();
        (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, milliseconds, event);
        worker::reset_latch();
    });
}

void set_resting_activity(const std::string &activity)
{
    resting_activity = activity;
    pg::call([] { report_resting(); });
}

void begin_transaction(const char *activity)
{
    pg::call([&] {
        SetCurrentStatementStartTimestamp();
        StartTransactionCommand();
        pgstat_report_activity(STATE_RUNNING, activity);
    });
}

void commit_transaction()
{
    pg::call([] {
        CommitTransactionCommand();
        pgstat_report_stat(false);
        report_resting();
    });
}

void abort_transaction()
{
    pg::call([] {
        AbortCurrentTransaction();
        report_resting();
    });
}

StatementLimit::StatementLimit(std::chrono::milliseconds limit)
{
    if (limit.count() > 0)
        enable_timeout_after(STATEMENT_TIMEOUT, static_cast<int>(limit.count()));
}

StatementLimit::~StatementLimit()
{
    disable_timeout(STATEMENT_TIMEOUT, false);
}

void warn_of_max_lanes(const char *what)
{
    if (!worker::notes::add("warned of max_lanes", std::chrono::minutes(1)))
        return;
    pg::call([&] {
        ereport(WARNING, errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
                errmsg("outbox_relay: outbox_relay.max_lanes leaves no room for %s", what),
                errdetail("Events wait in the log."), errhint("Increase the setting, and restart the server."));
    });
}

bool passes_by_itself(const pg::Error &error)
{
    switch (error.sqlstate()) {
    case ERRCODE_LOCK_NOT_AVAILABLE:
    case ERRCODE_T_R_DEADLOCK_DETECTED:
    case ERRCODE_UNDEFINED_TABLE:
    case ERRCODE_INVALID_SCHEMA_NAME:
        return true;
    case ERRCODE_QUERY_CANCELED: // as it was asked to stop
        return stop_requested();
    default:
        return false;
    }
}

// The transaction holds the worker's own lock meanwhile.
void release_advisory_locks()
{
    if (role_lock && LockAcquire(&*role_lock, ExclusiveLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
        elog(FATAL, "another worker has taken over");
    LockReleaseSession(USER_LOCKMETHOD);
    if (role_lock)
        (void)LockAcquire(&*role_lock, ExclusiveLock, true, true);
}

bool lock_keeper_role()
{
    return lock_role(pg::advisory_lock(pg::LockClass::keeper, 0, 0));
}

bool lock_lane(int relay_id, int lane)
{
    return lock_role(pg::lock_of_lane(relay_id, lane));
}

} // namespace outbox::relay
