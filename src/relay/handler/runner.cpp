#include "relay/handler/runner.hpp"

#include "relay/handler/sandbox.hpp"
#include "log/causation.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/memutils.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::milliseconds batch_time{50}; // no event starts later in its transaction
constexpr int follower_timeout = 1000;              // milliseconds, for all events but the first together
constexpr int follower_lock_timeout = 20;
// A deadlock is nobody's fault, so its victim is called again. A handler that always raises this error must not spin.
constexpr int excused_deadlocks = 5;

// A batch that ran out of time shows how many events fit. Twice as many are offered, in case the handler gets faster.
std::size_t next_limit(std::size_t limit, std::size_t offered, std::size_t handled, std::size_t most)
{
    return std::clamp<std::size_t>(2 * (handled < offered ? handled : limit), 1, most);
}

} // namespace

void HandlerRunner::check() const
{
    in_transaction("looking up the handler", [&] { require_trusted_owner(find_handler(options_)); });
}

std::optional<HandlerFailure> HandlerRunner::transaction(const std::function<void()> &body)
{
    std::optional<pg::Error> failed;
    retry_with_.reset();
    handled_ = 0;
    try {
        in_transaction("running the handler", body);
        deadlocks_ = handled_ > 0 ? 0 : deadlocks_;
        return std::nullopt;
    } catch (const pg::Error &error) {
        if (!retry_with_)
            throw;
        failed = error;
    }
    release_advisory_locks_after_error();
    // Our full disk is not the event's fault, so it must not use up its attempts. A foreign server's is like any error.
    if (worker::is_disk_full(*failed) && !worker::has_disk_room())
        throw pg::Error(*failed);
    limit_ = std::max<std::size_t>(*retry_with_, 1);
    if (*retry_with_ > 0 || stop_requested())
        return std::nullopt;
    if (failed->sqlstate() == ERRCODE_T_R_DEADLOCK_DETECTED && deadlocks_ < excused_deadlocks) {
        ++deadlocks_;
        return std::nullopt;
    }
    restart_if_plans_are_stale(*failed, std::chrono::seconds(5));
    return failure_of("handler", *failed);
}

std::size_t HandlerRunner::run(std::span<const HandlerCall> calls)
{
    handled_ = 0;
    if (!calls.empty()) {
        const Handler handler = find_handler(options_);
        require_trusted_owner(handler);
        const Cancellable cancellable;
        pg::call([&] {
            const pg::Caller worker = enter_sandbox(handler.role, options_.timeout);
            call_each(handler.function, calls);
            retry_with_ = handled_ / 2; // any of the events may be the cause
            leave_sandbox(worker);
        });
        retry_with_.reset();
    }
    limit_ = next_limit(limit_, calls.size(), handled_, max_batch);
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
