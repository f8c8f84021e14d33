#include "replica/apply_errors.hpp"

extern "C" {
#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "replication/origin.h"
#include "replication/worker_internal.h"
#include "storage/lwlock.h"
#include "utils/timestamp.h"
}

namespace outbox::replica {

namespace {

// When a parallel apply worker fails, its leader follows with an error that does not name the cause.
constexpr int follow_up_ms = 1000;
// A source without writes causes no commit that would clear an error, so one after this long starts a new series.
constexpr int series_gap_ms = 10 * 60 * 1000;

ApplyErrors *shared;
LWLock *lock;
emit_log_hook_type previous_hook;

ApplyError *find(Oid subscription, Oid table)
{
    auto *found = std::ranges::find_if(
        *shared, [&](const ApplyError &error) { return error.subscription == subscription && error.table == table; });
    return found != shared->end() ? found : nullptr;
}

// The server's own errors of these kinds name objects, but no values.
bool may_quote_row(const ErrorData &report)
{
    const int category = ERRCODE_TO_CATEGORY(report.sqlerrcode);
    const bool names_objects = category == ERRCODE_CONNECTION_EXCEPTION || category == ERRCODE_INSUFFICIENT_RESOURCES ||
                               category == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE ||
                               report.sqlerrcode == ERRCODE_INSUFFICIENT_PRIVILEGE;
    return !names_objects || report.domain == nullptr || strcmp(report.domain, PG_TEXTDOMAIN("postgres")) != 0;
}

// Only the first line, and only as far as it is valid: it may come from the source, in any encoding.
decltype(ApplyError::message) first_line_of(const char *text)
{
    decltype(ApplyError::message) line{};
    const int length = static_cast<int>(std::min(strcspn(text, "\n"), line.size() - 1));
    std::copy_n(text, pg_encoding_verifymbstr(GetDatabaseEncoding(), text, length), line.begin());
    return line;
}

void record(const ErrorData &report)
{
    ApplyError error{.database = MyLogicalRepWorker->dbid,
                     .subscription = MyLogicalRepWorker->subid,
                     .table = MyLogicalRepWorker->relid,
                     .sqlstate = report.sqlerrcode,
                     .may_quote_row = may_quote_row(report),
                     .last_at = GetCurrentTimestamp(),
                     .message = first_line_of(report.message != nullptr ? report.message : "")};
    error.since = error.last_at;
    LWLockAcquire(lock, LW_EXCLUSIVE);
    ApplyError *entry = find(error.subscription, error.table);
    if (entry == nullptr) {
        *std::ranges::min_element(*shared, {}, &ApplyError::last_at) = error;
    } else if (TimestampDifferenceExceeds(entry->last_at, error.last_at, follow_up_ms)) {
        if (!TimestampDifferenceExceeds(entry->last_at, error.last_at, series_gap_ms))
            error.since = entry->since;
        if (entry->message == error.message)
            error.diagnosis = entry->diagnosis;
        *entry = error;
    }
    LWLockRelease(lock);
}

void on_log(ErrorData *report)
{
    if (report->elevel == ERROR && MyLogicalRepWorker != nullptr && OidIsValid(MyLogicalRepWorker->subid))
        record(*report);
    if (previous_hook != nullptr)
        previous_hook(report);
}

// Any error ends the process, so only its first commit of replicated changes has something to clear.
void on_transaction(XactEvent event, void *)
{
    static bool has_cleared = false;
    if (likely(MyLogicalRepWorker == nullptr) || has_cleared || replorigin_session_origin_lsn == InvalidXLogRecPtr ||
        (event != XACT_EVENT_COMMIT && event != XACT_EVENT_PREPARE))
        return;
    has_cleared = true;
    LWLockAcquire(lock, LW_EXCLUSIVE);
    if (ApplyError *entry = find(MyLogicalRepWorker->subid, MyLogicalRepWorker->relid))
        *entry = {};
    LWLockRelease(lock);
}

} // namespace

pg::SharedArea apply_errors_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *locks) {
        shared = static_cast<ApplyErrors *>(memory);
        lock = &locks->lock;
    };
    return {"outbox_relay apply errors", sizeof(ApplyErrors), attach, 1};
}

void install_apply_hooks()
{
    previous_hook = std::exchange(emit_log_hook, on_log);
    RegisterXactCallback(on_transaction, nullptr);
}

void copy_apply_errors(ApplyErrors *errors)
{
    LWLockAcquire(lock, LW_SHARED);
    *errors = *shared;
    LWLockRelease(lock);
}

void store_diagnosis(const ApplyError &error)
{
    LWLockAcquire(lock, LW_EXCLUSIVE);
    if (ApplyError *entry = find(error.subscription, error.table); entry != nullptr && entry->message == error.message)
        entry->diagnosis = error.diagnosis;
    LWLockRelease(lock);
}

} // namespace outbox::replica
