#include "worker/turns.hpp"

extern "C" {
#include "postmaster/bgworker.h"
#include "replication/logicallauncher.h"
#include "storage/proc.h"
}

namespace outbox::worker {

namespace {

constexpr std::chrono::seconds shortest_idle_time{1};

// Parallel workers come and go, and a query does without them.
int processes_of_others()
{
    int count = 0;
    for (uint32 proc = 0; proc < ProcGlobal->allProcCount; ++proc) {
        const pid_t pid = ProcGlobal->allProcs[proc].pid;
        const char *found = pid == 0 ? nullptr : GetBackgroundWorkerTypeByPid(pid);
        const std::string_view type = found == nullptr ? "" : found;
        if (!type.empty() && !type.starts_with("outbox_relay ") && type != "parallel worker" &&
            type != "logical replication launcher")
            ++count;
    }
    return count;
}

} // namespace

void report_next_work(Clock::time_point time)
{
    relay::Turn &turn = relay::own_slot().turn;
    const auto now = Clock::now();
    turn.next_work = time;
    if (time <= now + shortest_idle_time)
        turn.idle_since = Clock::time_point{};
    else if (!is_idle())
        turn.idle_since = now;
    if (turn.ready_at.load() == Clock::time_point{})
        turn.ready_at = now;
}

bool is_idle()
{
    return relay::own_slot().turn.idle_since.load() != Clock::time_point{};
}

bool yield_requested()
{
    return relay::own_slot().turn.asked_to_yield_at.load() != Clock::time_point{};
}

void forbid_turn_before(Clock::time_point time)
{
    const relay::RegistryLock lock;
    relay::own_slot().not_before = time;
}

int spare_processes()
{
    return max_logical_replication_workers > 0 ? 1 : 0;
}

// The spare process is not kept free if it is the only one.
int available_processes()
{
    const int left = max_worker_processes - processes_for(0);
    return left == 0 ? spare_processes() : std::max(left, 0);
}

int workers_needed_except(Oid database)
{
    int needed = 0;
    relay::for_each_slot(relay::WorkerKind::keeper, InvalidOid, [&](const relay::WorkerSlot &keeper, int) {
        needed += keeper.key.database == database ? 0 : keeper.workers_needed;
    });
    return needed;
}

int processes_for(int workers)
{
    constexpr int own_launcher = 1;
    const int logical_launcher = max_logical_replication_workers > 0 ? 1 : 0; // which may not have started yet
    return workers + own_launcher + logical_launcher + spare_processes() + processes_of_others();
}

} // namespace outbox::worker
