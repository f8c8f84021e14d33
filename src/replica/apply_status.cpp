#include "replica/apply_status.hpp"

#include "pg/compat.hpp"

extern "C" {
#include "access/xact.h"
#include "mb/pg_wchar.h"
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

struct Shared {
    ApplyErrors errors;
    SubscriptionStatuses statuses;
};

Shared *shared;
LWLock *lock;
emit_log_hook_type previous_hook;
bool has_failed; // with disable_on_error, the worker still commits after its error

ApplyError *find_error(Oid subscription, Oid table)
{
    auto *found = std::ranges::find_if(shared->errors, [&](const ApplyError &error) {
        return error.subscription == subscription && error.table == table;
    });
    return found != shared->errors.end() ? found : nullptr;
}

// Under the exclusive lock.
SubscriptionStatus &entry_of(Oid subscription)
{
    auto *entry = std::ranges::find(shared->statuses, subscription, &SubscriptionStatus::subscription);
    if (entry != shared->statuses.end())
        return *entry;
    entry = std::ranges::min_element(shared->statuses, {}, [](const SubscriptionStatus &status) {
        return std::max(status.applied_at, status.report.made_at);
    });
    return *entry = {.subscription = subscription};
}

// The server's own errors of these kinds name objects, but no values. A protocol violation repeats any error of the
// source.
bool may_quote_row(const ErrorData &report)
{
    const int category = ERRCODE_TO_CATEGORY(report.sqlerrcode);
    const bool names_objects =
        category == ERRCODE_INSUFFICIENT_RESOURCES || category == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE ||
        report.sqlerrcode == ERRCODE_CONNECTION_FAILURE || report.sqlerrcode == ERRCODE_INSUFFICIENT_PRIVILEGE;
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
    ApplyError error{.subscription = MyLogicalRepWorker->subid,
                     .table = MyLogicalRepWorker->relid,
                     .sqlstate = report.sqlerrcode,
                     .may_quote_row = may_quote_row(report),
                     .last_at = GetCurrentTimestamp(),
                     .message = first_line_of(report.message != nullptr ? report.message : "")};
    error.since = error.last_at;
    has_failed = true;
    LWLockAcquire(lock, LW_EXCLUSIVE);
    ApplyError *entry = find_error(error.subscription, error.table);
    if (entry == nullptr) {
        *std::ranges::min_element(shared->errors, {}, &ApplyError::last_at) = error;
    } else if (TimestampDifferenceExceeds(entry->last_at, error.last_at, follow_up_ms)) {
        if (!TimestampDifferenceExceeds(entry->last_at, error.last_at, series_gap_ms))
            error.since = entry->since;
        *entry = error;
    }
    LWLockRelease(lock);
}

void on_log(ErrorData *report)
{
    if (report->elevel == ERROR && MyLogicalRepWorker != nullptr && OidIsValid(MyLogicalRepWorker->subid) &&
        !pg::compat::is_sequence_worker())
        record(*report);
    if (previous_hook != nullptr)
        previous_hook(report);
}

// The origin's position is set by the worker's first commit of replicated changes. Earlier commits prove nothing.
void on_transaction(XactEvent event, void *)
{
    if (likely(MyLogicalRepWorker == nullptr) || has_failed ||
        (event != XACT_EVENT_COMMIT && event != XACT_EVENT_PREPARE))
        return;
    const pg::compat::Origin origin = pg::compat::replication_origin();
    if (origin.position == InvalidXLogRecPtr)
        return;
    const TimestampTz now = GetCurrentTimestamp();
    LWLockAcquire(lock, LW_EXCLUSIVE);
    if (ApplyError *error = find_error(MyLogicalRepWorker->subid, MyLogicalRepWorker->relid))
        *error = {};
    // The worker also commits transactions of its own, which leave the origin's time as it is.
    if (SubscriptionStatus &status = entry_of(MyLogicalRepWorker->subid);
        !OidIsValid(MyLogicalRepWorker->relid) && status.committed_at != origin.committed_at) {
        status.committed_at = origin.committed_at;
        status.applied_at = now;
    }
    LWLockRelease(lock);
}

} // namespace

pg::SharedArea apply_status_area()
{
    const auto attach = [](void *memory, bool, LWLockPadded *locks) {
        shared = static_cast<Shared *>(memory);
        lock = &locks->lock;
    };
    return {"outbox_relay subscriptions", sizeof(Shared), attach, 1};
}

void install_apply_hooks()
{
    previous_hook = std::exchange(emit_log_hook, on_log);
    RegisterXactCallback(on_transaction, nullptr);
}

void copy_apply_errors(ApplyErrors *errors)
{
    LWLockAcquire(lock, LW_SHARED);
    *errors = shared->errors;
    LWLockRelease(lock);
}

SubscriptionStatus status_of(Oid subscription)
{
    LWLockAcquire(lock, LW_EXCLUSIVE);
    const SubscriptionStatus status = entry_of(subscription);
    LWLockRelease(lock);
    return status;
}

void store_report(Oid subscription, const SourceReport &report)
{
    LWLockAcquire(lock, LW_EXCLUSIVE);
    entry_of(subscription).report = report;
    LWLockRelease(lock);
}

void store_position_check(Oid subscription, bool is_behind)
{
    const TimestampTz now = GetCurrentTimestamp();
    LWLockAcquire(lock, LW_EXCLUSIVE);
    SubscriptionStatus &status = entry_of(subscription);
    status.position_checked_at = now;
    if (is_behind && status.rewound_at == 0)
        status.rewound_at = now;
    LWLockRelease(lock);
}

} // namespace outbox::replica
