#include "relay/handler/runner.hpp"

#include "relay/handler/sandbox.hpp"
#include "base/handler_error.hpp"
#include "log/causation.hpp"
#include "log/utf8.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "postmaster/interrupt.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::milliseconds batch_time{50}; // no event starts later in its transaction
constexpr int follower_timeout = 1000;              // milliseconds, for all events but the first together
constexpr int follower_lock_timeout = 20;
constexpr std::size_t max_error_size = 2000;

// While it lives, a stop request cancels user code. No cancellation outlives it.
struct Cancellable {
    Cancellable() { end_statements_on_stop(true); }
    ~Cancellable()
    {
        end_statements_on_stop(false);
        pg::end_user_code_timeout();
        log::current_depth = 0;
    }
    Cancellable(const Cancellable &) = delete;
    Cancellable &operator=(const Cancellable &) = delete;
};

// After a column has changed its type, PL/pgSQL can keep a plan that fails until the session ends.
void restart_if_plans_are_stale(const pg::Error &error)
{
    constexpr int least_uptime = 5000; // milliseconds
    if (error.sqlstate() == ERRCODE_DATATYPE_MISMATCH &&
        TimestampDifferenceExceeds(MyStartTimestamp, GetCurrentTimestamp(), least_uptime))
        ShutdownRequestPending = 1; // the keeper starts a new worker immediately
}

HandlerFailure failure_of(const pg::Error &error)
{
    const bool timeout = error.sqlstate() == ERRCODE_QUERY_CANCELED;
    HandlerFailure failure{.hint = timeout ? "Make the function faster, or raise the option \"handler_timeout\"."
                                           : error.hint(),
                           .permanent = error.sqlstate() == ERRCODE_STATEMENT_TOO_COMPLEX};
    in_transaction("recording a failure", [&] {
        const std::string_view message =
            pg::call([&] { return log::to_utf8(timeout ? "canceled after handler_timeout" : error.what()); });
        failure.error = handler_error_text(message.substr(0, max_error_size), unpack_sql_state(error.sqlstate()));
    });
    return failure;
}

} // namespace

void HandlerRunner::check() const
{
    in_transaction("looking up the handler", [&] { find_handler(options_); });
}

std::optional<HandlerFailure> HandlerRunner::transaction(const std::function<void()> &body)
{
    std::optional<pg::Error> failed;
    retry_with_.reset();
    try {
        in_transaction("running the handler", body);
        return std::nullopt;
    } catch (const pg::Error &error) {
        if (!retry_with_)
            throw;
        failed = error;
    }
    in_transaction("recording a failure",
                   [] { pg::call([] { release_advisory_locks(); }); }); // they survive a rollback
    if (is_disk_full(*failed)) // not the event's fault, so it must not use up its attempts
        throw pg::Error(*failed);
    limit_ = std::max<std::size_t>(*retry_with_, 1);
    if (*retry_with_ > 0 || stop_requested())
        return std::nullopt;
    restart_if_plans_are_stale(*failed);
    return failure_of(*failed);
}

std::size_t HandlerRunner::run(std::span<const HandlerCall> calls)
{
    handled_ = 0;
    if (!calls.empty()) {
        const Handler handler = find_handler(options_);
        const Cancellable cancellable;
        pg::call([&] {
            const pg::Caller worker = enter_sandbox(handler.role);
            call_each(handler.function, calls);
            retry_with_ = handled_ / 2; // any of the events may be the cause
            leave_sandbox(worker);
        });
        retry_with_.reset();
    }
    limit_ = std::clamp<std::size_t>(2 * (handled_ < calls.size() ? handled_ : limit_), 1, max_batch);
    return handled_;
}

// Server regime.
void HandlerRunner::call_each(Oid function, std::span<const HandlerCall> calls)
{
    auto *info = static_cast<FmgrInfo *>(palloc(sizeof(FmgrInfo)));
    fmgr_info(function, info);
    MemoryContext per_event =
        AllocSetContextCreate(CurrentMemoryContext, "outbox handler call", ALLOCSET_DEFAULT_SIZES);
    const auto deadline = std::chrono::steady_clock::now() + batch_time;
    pg::cancel_user_code_after(options_.timeout);
    for (const HandlerCall &call : calls) {
        if (stop_requested() || (handled_ > 0 && std::chrono::steady_clock::now() > deadline))
            break;
        retry_with_ = handled_;
        if (handled_ == 1) {
            pg::cancel_user_code_after(std::min(options_.timeout, follower_timeout));
            SetConfigOption("lock_timeout", psprintf("%d", std::clamp(DeadlockTimeout / 4, 1, follower_lock_timeout)),
                            PGC_USERSET, PGC_S_SESSION);
        }
        log::current_depth = call.depth + 1;
        MemoryContext caller = MemoryContextSwitchTo(per_event);
        call_with_json(info, call.envelope);
        reset_session();
        MemoryContextSwitchTo(caller);
        MemoryContextReset(per_event);
        ++handled_;
    }
}

} // namespace outbox::relay
