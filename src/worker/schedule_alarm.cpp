#include "worker/schedule_alarm.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/timestamp.h"
}

namespace outbox::worker {

namespace {

std::optional<std::int64_t> earliest_of_transaction;

// Returns false if the database has no scheduler.
bool tell_scheduler(std::int64_t time)
{
    bool is_enabled = false;
    relay::for_each_slot(relay::WorkerKind::scheduler, MyDatabaseId, [&](relay::WorkerSlot &entry, int) {
        if (lower_alarm(entry, time))
            relay::wake_worker(entry);
        is_enabled = entry.enabled;
    });
    return is_enabled;
}

// A new scheduler looks at all times. If an old one is just exiting, the keeper starts the next. So does a keeper
// that has not yet found the extension in this library's version.
void tell_or_start_scheduler(std::int64_t time)
{
    if (tell_scheduler(time))
        return;
    const relay::RegistryLock lock;
    const int keeper = relay::find_slot({relay::WorkerKind::keeper, MyDatabaseId});
    if (keeper >= 0 && OidIsValid(relay::worker_slot(relay::WorkerKind::keeper, keeper).extension))
        relay::ensure_worker(relay::WorkerKind::scheduler);
}

// After PREPARE, the scheduler has to be running for set_alarm_after_commit_prepared().
void set_alarm_at_end(XactEvent event, void *)
{
    if (earliest_of_transaction && (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE))
        tell_or_start_scheduler(event == XACT_EVENT_COMMIT ? *earliest_of_transaction : never);
    if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE || event == XACT_EVENT_ABORT)
        earliest_of_transaction.reset();
}

} // namespace

void set_alarm_at_commit(std::int64_t time)
{
    static bool is_registered = false;
    if (!is_registered)
        RegisterXactCallback(set_alarm_at_end, nullptr);
    is_registered = true;
    earliest_of_transaction = std::min(time, earliest_of_transaction.value_or(never));
}

void set_alarm_after_commit_prepared()
{
    tell_scheduler(any_time);
}

bool lower_alarm(relay::WorkerSlot &scheduler, std::int64_t time)
{
    for (std::int64_t alarm = scheduler.alarm; time < alarm;)
        if (scheduler.alarm.compare_exchange_weak(alarm, time))
            return true;
    return false;
}

relay::Clock::time_point on_steady_clock(std::int64_t time)
{
    const TimestampTz now = GetCurrentTimestamp();
    if (time <= now)
        return {};
    return relay::Clock::now() + std::chrono::microseconds(std::min<std::int64_t>(time, now + USECS_PER_HOUR) - now);
}

} // namespace outbox::worker
