#include "supervisor/worker_starter.hpp"

#include "supervisor/turn_policy.hpp"
#include "worker/schedule_alarm.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

#include <set>

namespace outbox::supervisor {

using relay::LaneKind;
using relay::WorkerKind;
using relay::WorkerSlot;

namespace {

using namespace std::chrono_literals;
using Time = Clock::time_point;

// A worker that has yielded gets a turn after this long even without work. A lane must pass over the events that it
// does not want, or it holds the log, so it returns sooner if there are some.
constexpr auto longest_rest = 5min;
constexpr auto rest_with_events = 1min;
// Counting the processes of others visits every backend, so the result is kept for a moment.
constexpr auto limit_lifetime = 1s;
// From a worker's detaching until the postmaster can reuse its slot.
constexpr auto exit_time = 200ms;
// A worker that takes longer to yield may be stalled, so another one is asked too.
constexpr auto yield_time = 1s;
// Well above a normal wait for a turn, so that the spare process is rarely taken.
constexpr auto keeper_patience = 5s;
// While workers wait. Nothing announces that a running worker has become idle or has used up its turn.
constexpr auto shortage_poll = 20ms;
// For the other things that nothing announces: a failed start, missed events, and a subscription that takes a process.
constexpr auto normal_poll = 1s;
// The warning of a shortage is repeated sooner if the value that it recommends has changed.
constexpr auto warning_interval = 1h;
constexpr auto changed_warning_interval = 1min;

struct Worker {
    WorkerSlot *entry;
    int slot;
};

// When a worker without a process has work.
Time due_at(const WorkerSlot &entry)
{
    const relay::Turn &turn = entry.turn;
    if (!turn.yielded_at || entry.requested || entry.has_events)
        return entry.not_before;
    const Time latest = *turn.yielded_at + (entry.missed_events ? rest_with_events : longest_rest);
    const Time next_work =
        entry.key.kind == WorkerKind::scheduler ? worker::on_steady_clock(entry.alarm) : turn.next_work.load();
    return std::max(entry.not_before, std::min(next_work, latest));
}

BackgroundWorker describe(const WorkerSlot &entry)
{
    const std::string kind = kind_name(entry);
    const std::string type = "outbox_relay " + kind;
    std::string name = type;
    if (entry.key.kind == WorkerKind::lane) {
        name.append(" ").append(entry.name);
        if (entry.lane_kind == LaneKind::relay)
            name.append("/").append(std::to_string(entry.key.shard));
    }
    return relay::describe_worker(("outbox_" + kind + "_main").c_str(), type.c_str(), name);
}

// Under the registry's lock. False: the server has no room for it.
bool start(const Worker &worker)
{
    BackgroundWorker description = describe(*worker.entry);
    description.bgw_main_arg = Int32GetDatum(worker.slot);
    description.bgw_notify_pid = MyProcPid;
    std::memcpy(description.bgw_extra, &worker.entry->key, sizeof(relay::WorkerKey));
    if (!pg::call([&] { return RegisterDynamicBackgroundWorker(&description, nullptr); }))
        return false;
    worker.entry->started_at = Clock::now();
    worker.entry->turn.waiting_since.reset();
    return true;
}

// Lanes that are stalled, or cannot record their progress on a full disk, do not yield. Only their keeper can help, so
// it may borrow the process that is kept spare for a subscription.
bool needs_spare_process(const Worker &worker, Time now)
{
    const WorkerSlot &entry = *worker.entry;
    return entry.key.kind == WorkerKind::keeper && now - entry.turn.waiting_since.value_or(now) > keeper_patience;
}

RunningWorker::Role role_of(const WorkerSlot &entry)
{
    if (entry.key.kind == WorkerKind::keeper)
        return RunningWorker::Role::keeper;
    return entry.lane_kind != LaneKind::relay ? RunningWorker::Role::inbox : RunningWorker::Role::other;
}

} // namespace

// The workers at the start of a round, and what the round has done about them.
struct WorkerStarter::Census {
    std::vector<WorkerSlot *> running; // or starting
    std::vector<Worker> waiting;       // the longest first
    int started = 0;                   // the first so many of `waiting`
    Time next_due = Time::max();       // when a resting worker may begin to wait

    int used() const { return static_cast<int>(running.size()) + started; }
    std::span<const Worker> still_waiting() const { return std::span(waiting).subspan(started); }
};

void WorkerStarter::refresh_limit(Time now)
{
    if (now < limit_expires_at_)
        return;
    limit_ = worker::available_processes();
    limit_expires_at_ = now + limit_lifetime;
}

// Also records since when each worker has been waiting. The workers of a database that DDL holds are left out.
WorkerStarter::Census WorkerStarter::take_census(Time now) const
{
    std::set<Oid> held;
    relay::for_each_slot(WorkerKind::keeper, InvalidOid, [&](const WorkerSlot &keeper, int) {
        if (keeper.held_by != 0)
            held.insert(keeper.key.database);
    });
    Census census;
    std::vector<Worker> others;
    relay::for_each_worker(InvalidOid, [&](WorkerSlot &entry, int slot) {
        if (entry.occupies_process())
            census.running.push_back(&entry);
        else if (entry.enabled && !held.contains(entry.key.database))
            others.push_back({&entry, slot});
        if (entry.pid == 0)
            census.next_due = std::min(census.next_due, now + normal_poll);
    });
    // Without a shortage, a worker that has yielded earlier need not have work to get its process back.
    const bool all_fit = std::ssize(census.running) + std::ssize(others) <= limit_;
    for (const Worker &worker : others) {
        const Time due = all_fit ? worker.entry->not_before : due_at(*worker.entry);
        std::optional<Time> &since = worker.entry->turn.waiting_since;
        since = due <= now ? std::optional(since.value_or(now)) : std::nullopt;
        if (since)
            census.waiting.push_back(worker);
        else
            census.next_due = std::min(census.next_due, due);
    }
    std::ranges::stable_sort(census.waiting, {}, [](const Worker &worker) { return worker.entry->turn.waiting_since; });
    return census;
}

// Stops at the first worker for which the server has no room, so that no later one overtakes it.
void WorkerStarter::start_waiting_workers(Census &census) const
{
    while (!census.still_waiting().empty() && census.used() < limit_ && start(census.still_waiting().front()))
        ++census.started;
}

// Workers are waiting, or the limit has fallen below the number of running ones.
void WorkerStarter::make_room(const Census &census, Time now)
{
    // A start has failed below the limit. Unless a worker is just exiting, parallel queries have taken the rest.
    // The lower limit lasts until refresh_limit() counts again.
    if (census.used() < limit_ && now - relay::last_detached_at() > exit_time)
        limit_ = census.used();
    const std::span<const Worker> waiting = census.still_waiting();
    ask_to_yield(census, static_cast<int>(waiting.size()) + census.used() - limit_, now);
    // At most one worker runs above the limit.
    const auto keeper =
        std::ranges::find_if(waiting, [&](const Worker &worker) { return needs_spare_process(worker, now); });
    if (keeper != waiting.end() && census.used() == limit_)
        (void)start(*keeper);
}

// `wanted` is the number of processes that are missing. Workers that were just asked count toward it.
void WorkerStarter::ask_to_yield(const Census &census, int wanted, Time now)
{
    std::vector<RunningWorker> candidates;
    for (std::size_t i = 0; i < census.running.size(); ++i) {
        const WorkerSlot &entry = *census.running[i];
        const Time asked_at = entry.turn.asked_to_yield_at;
        const Time ready_at = entry.turn.ready_at;
        const Time idle_since = entry.turn.idle_since;
        if (entry.pid == 0 || ready_at == Time{})
            continue; // its turn has not begun
        if (asked_at != Time{})
            wanted -= now - asked_at < yield_time ? 1 : 0;
        else
            candidates.push_back(
                {i, role_of(entry), ready_at, idle_since == Time{} ? std::nullopt : std::optional(idle_since)});
    }
    for (const std::size_t i : choose_to_yield(std::move(candidates), wanted, now)) {
        census.running[i]->turn.asked_to_yield_at = now;
        relay::wake_worker(*census.running[i]);
    }
}

// When nothing waits. Two things then need a poll. A worker that was just started may fail to come up. And if a new
// subscription takes the spare process while we are at the limit, one of our workers has to yield to make another
// spare.
Time WorkerStarter::next_check(const Census &census, Time now) const
{
    const bool must_poll = census.started > 0 || census.used() == limit_;
    return must_poll ? std::min(census.next_due, now + normal_poll) : census.next_due;
}

Time WorkerStarter::run()
{
    const Time now = Clock::now();
    refresh_limit(now);
    {
        const relay::RegistryLock lock;
        Census census = take_census(now);
        start_waiting_workers(census);
        if (census.still_waiting().empty() && census.used() <= limit_)
            return next_check(census, now);
        make_room(census, now);
    }
    warn_of_shortage(now);
    return now + (limit_ > 0 ? shortage_poll : limit_lifetime); // without any process, no worker can yield one
}

// A shortage that a higher max_worker_processes would not end, such as one by parallel queries, gets no warning.
void WorkerStarter::warn_of_shortage(Time now)
{
    if (warned_of_ > 0 && now - warned_at_ < changed_warning_interval)
        return;
    int workers = 0;
    {
        const relay::RegistryLock lock;
        workers = worker::workers_needed_except(InvalidOid);
    }
    const int needed = worker::processes_for(std::max(workers, 1));
    if (needed <= max_worker_processes || (needed == warned_of_ && now - warned_at_ < warning_interval))
        return;
    warned_of_ = needed;
    warned_at_ = now;
    pg::call([&] {
        ereport(WARNING, errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
                errmsg("outbox_relay: no background worker slot is free"),
                errdetail("%s", limit_ > 0 ? "Workers take turns, which delays events."
                                           : "Events wait in the log until a slot is available."),
                errhint("Set max_worker_processes to at least %d, and restart the server.", needed));
    });
}

} // namespace outbox::supervisor
