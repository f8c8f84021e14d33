#include "supervisor/worker_starter.hpp"

#include "supervisor/turn_policy.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

#include <set>

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;
using Time = Clock::time_point;

// A lane must pass over the events that it does not want, or it holds the log. The keeper then rotates the slices.
constexpr auto rest_with_events = 1min;
constexpr auto longest_rest = 5min;
constexpr auto limit_lifetime = 1s;
constexpr auto exit_time = 200ms; // from detaching until the postmaster can reuse the process's slot
constexpr auto yield_time = 1s;   // a worker that takes longer to yield is not counted on
constexpr auto keeper_patience = 5s;
constexpr auto check_interval = 20ms;

struct Worker {
    WorkerSlot *entry;
    int slot;
};

// When a worker without a process has work.
Time due_at(const WorkerSlot &entry)
{
    const Turn &turn = entry.turn;
    if (!turn.yielded_at || entry.requested || entry.has_events)
        return entry.not_before;
    const Time latest = *turn.yielded_at + (entry.missed_events ? rest_with_events : longest_rest);
    return std::max(entry.not_before, std::min(turn.next_work.load(), latest));
}

BackgroundWorker describe(const WorkerSlot &entry)
{
    const auto named = [](const std::string &kind, const std::string &suffix = {}) {
        const std::string type = "outbox_relay " + kind;
        return describe_worker(("outbox_" + kind + "_main").c_str(), type.c_str(), type + suffix);
    };
    const std::string name = std::string(" ").append(entry.name);
    switch (entry.key.kind) {
    case WorkerKind::keeper:
        return named("keeper");
    case WorkerKind::lane:
        return entry.lane_kind != LaneKind::relay ? named(noun_of(entry.lane_kind), name)
                                                  : named("lane", name + "/" + std::to_string(entry.key.shard));
    case WorkerKind::archiver:
        return named("archiver");
    case WorkerKind::jobs:
        return named("jobs");
    }
    pg_unreachable();
}

// Under the registry's lock. False: the server has no room for it.
bool start(const Worker &worker)
{
    BackgroundWorker description = describe(*worker.entry);
    description.bgw_main_arg = Int32GetDatum(worker.slot);
    description.bgw_notify_pid = MyProcPid;
    std::memcpy(description.bgw_extra, &worker.entry->key, sizeof(WorkerKey));
    if (!pg::call([&] { return RegisterDynamicBackgroundWorker(&description, nullptr); }))
        return false;
    worker.entry->started_at = Clock::now();
    worker.entry->turn.waiting_since.reset();
    return true;
}

// Lanes that are stalled, or cannot record their progress on a full disk, do not yield. Only their keeper can help.
bool needs_spare_process(const Worker &worker, Time now)
{
    const WorkerSlot &entry = *worker.entry;
    return entry.key.kind == WorkerKind::keeper && now - entry.turn.waiting_since.value_or(now) > keeper_patience;
}

// Catalogs before 1.2 keep their keepers running, so a server that had just enough processes for them still has.
bool serves_older_catalog()
{
    bool found = false;
    for_each_slot(WorkerKind::keeper, InvalidOid,
                  [&](const WorkerSlot &keeper, int) { found |= keeper.prefers_to_stay; });
    return found;
}

RunningWorker::Role role_of(const WorkerSlot &entry)
{
    if (entry.key.kind == WorkerKind::keeper)
        return RunningWorker::Role::keeper;
    return entry.lane_kind != LaneKind::relay ? RunningWorker::Role::inbox : RunningWorker::Role::other;
}

} // namespace

struct WorkerStarter::Census {
    std::vector<WorkerSlot *> running; // or starting
    std::vector<Worker> waiting;       // the longest first
    Time next = Time::max();
};

WorkerStarter::Census WorkerStarter::take_census(Time now) const
{
    std::set<Oid> held;
    for_each_slot(WorkerKind::keeper, InvalidOid, [&](const WorkerSlot &keeper, int) {
        if (keeper.held_by != 0)
            held.insert(keeper.key.database);
    });
    Census census;
    std::vector<Worker> others;
    for_each_worker(InvalidOid, [&](WorkerSlot &entry, int slot) {
        if (entry.occupies_process())
            census.running.push_back(&entry);
        else if (entry.enabled && !held.contains(entry.key.database))
            others.push_back({&entry, slot});
        if (entry.pid == 0)
            census.next = std::min(census.next, now + 1s); // nothing announces a failed start, or missed events
    });
    const bool all_fit = std::ssize(census.running) + std::ssize(others) <= limit_;
    for (const Worker &worker : others) {
        const Time due = all_fit ? worker.entry->not_before : due_at(*worker.entry);
        std::optional<Time> &since = worker.entry->turn.waiting_since;
        since = due <= now ? std::optional(since.value_or(now)) : std::nullopt;
        if (since)
            census.waiting.push_back(worker);
        else
            census.next = std::min(census.next, due);
    }
    std::ranges::stable_sort(census.waiting, {}, [](const Worker &worker) { return worker.entry->turn.waiting_since; });
    return census;
}

void WorkerStarter::ask_to_yield(const Census &census, int wanted, Time now) const
{
    int may_stay = limit_ > 1 ? (limit_ + 1) / 2 : 0; // or keepers of older catalogs could leave no room for lanes
    std::vector<RunningWorker> candidates;
    for (std::size_t i = 0; i < census.running.size(); ++i) {
        const WorkerSlot &entry = *census.running[i];
        const Time asked_at = entry.turn.asked_to_yield_at;
        const Time ready_at = entry.turn.ready_at;
        const Time idle_since = entry.turn.idle_since;
        if (entry.pid == 0 || ready_at == Time{})
            continue;
        if (asked_at != Time{})
            wanted -= now - asked_at < yield_time ? 1 : 0;
        else if (!entry.prefers_to_stay || may_stay-- <= 0)
            candidates.push_back(
                {i, role_of(entry), ready_at, idle_since == Time{} ? std::nullopt : std::optional(idle_since)});
    }
    for (const std::size_t i : choose_to_yield(std::move(candidates), wanted, now)) {
        census.running[i]->turn.asked_to_yield_at = now;
        wake_worker(*census.running[i]);
    }
}

Time WorkerStarter::run()
{
    const Time now = Clock::now();
    if (now >= limit_expires_at_) {
        limit_ = available_processes() + (serves_older_catalog() ? spare_processes() : 0);
        limit_expires_at_ = now + limit_lifetime;
    }
    {
        const RegistryLock lock;
        const Census census = take_census(now);
        auto used = static_cast<int>(census.running.size());
        auto waiting = census.waiting.begin();
        for (; waiting != census.waiting.end() && used < limit_ && start(*waiting); ++waiting)
            ++used;
        const auto left = static_cast<int>(census.waiting.end() - waiting);
        // Nothing announces a failed start, or that a subscription has taken the spare process.
        if (left == 0 && used <= limit_)
            return used == limit_ || used > std::ssize(census.running) ? std::min(census.next, now + 1s) : census.next;
        if (used < limit_ && now - last_detached_at() > exit_time)
            limit_ = used; // parallel queries have taken the rest
        ask_to_yield(census, left + used - limit_, now);
        const auto keeper = std::find_if(waiting, census.waiting.end(),
                                         [&](const Worker &worker) { return needs_spare_process(worker, now); });
        if (keeper != census.waiting.end() && used == limit_)
            (void)start(*keeper);
    }
    warn_of_shortage(now);
    return now + (limit_ > 0 ? check_interval : limit_lifetime);
}

void WorkerStarter::warn_of_shortage(Time now)
{
    if (warned_of_ > 0 && now - warned_at_ < 1min)
        return;
    int workers = 0;
    {
        const RegistryLock lock;
        workers = workers_needed_except(InvalidOid);
    }
    const int needed = processes_for(std::max(workers, 1));
    if (needed <= max_worker_processes || (needed == warned_of_ && now - warned_at_ < 1h))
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

} // namespace outbox::relay
