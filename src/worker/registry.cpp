#include "worker/registry.hpp"

#include "pg/compat.hpp"
#include "pg/guard.hpp"

#include <span>

extern "C" {
#include "storage/lwlock.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::seconds startup_limit{10}; // by then a worker is up, or has failed
constexpr std::chrono::seconds no_room_delay{5};

struct Registry {
    int launcher;
    std::atomic<bool> database_scan_requested;
    std::atomic<std::uint32_t> relay_changes;
};

Registry *registry;
std::span<WorkerSlot> slots;
LWLock *lock;

Size slot_count()
{
    return mul_size(worker_kinds, static_cast<Size>(max_worker_processes));
}

Size shmem_size()
{
    return add_size(MAXALIGN(sizeof(Registry)), mul_size(slot_count(), sizeof(WorkerSlot)));
}

WorkerSlot *keeper_of(Oid database)
{
    const int slot = find_slot({WorkerKind::keeper, database});
    return slot < 0 ? nullptr : &keeper_entry(slot);
}

void release_slots(Oid database)
{
    for (WorkerSlot &slot : slots)
        if (slot.key.database == database)
            release_slot(slot);
}

// A worker that failed before is started again after 1, 2, 4 ... 60 seconds.
Clock::time_point next_start(int failures)
{
    return Clock::now() + std::chrono::seconds(failures >= 6 ? 60 : 1 << std::max(failures - 1, 0));
}

void wake_process(int proc_number)
{
    if (proc_number >= 0)
        ProcSendSignal(proc_number);
}

// A worker that failed after it had run for a while is not one that keeps failing.
void note_end(WorkerSlot &entry, End end)
{
    if (Clock::now() - entry.attached_at > std::chrono::minutes(1))
        entry.failures = 0;
    entry.pid = 0;
    entry.proc_number = -1;
    entry.failures = end == End::failed ? entry.failures + 1 : 0;
    entry.not_before = end == End::failed ? next_start(entry.failures) : Clock::time_point{};
}

} // namespace

pg::SharedArea registry_area()
{
    const auto attach = [](void *memory, bool is_new, LWLockPadded *locks) {
        registry = static_cast<Registry *>(memory);
        slots = {reinterpret_cast<WorkerSlot *>(static_cast<char *>(memory) + MAXALIGN(sizeof(Registry))),
                 slot_count()};
        if (is_new) {
            new (registry) Registry{.launcher = -1, .database_scan_requested = false, .relay_changes = 0};
            std::uninitialized_value_construct(slots.begin(), slots.end());
        }
        lock = &locks->lock;
    };
    return {"outbox_relay registry", shmem_size(), attach, 1};
}

RegistryLock::RegistryLock()
{
    LWLockAcquire(lock, LW_EXCLUSIVE);
}
RegistryLock::~RegistryLock()
{
    LWLockRelease(lock);
}

int registry_capacity()
{
    return max_worker_processes;
}

WorkerSlot &worker_slot(WorkerKind kind, int slot)
{
    return slots[static_cast<int>(kind) * max_worker_processes + slot];
}

bool WorkerSlot::starting() const
{
    return started_at && Clock::now() - *started_at < startup_limit;
}

int find_slot(const WorkerKey &key)
{
    for (int slot = 0; slot < max_worker_processes; ++slot)
        if (worker_slot(key.kind, slot).key == key)
            return slot;
    return -1;
}

int claim_slot(const WorkerKey &key)
{
    if (const int known = find_slot(key); known >= 0)
        return known;
    for (int slot = 0; slot < max_worker_processes; ++slot)
        if (WorkerSlot &entry = worker_slot(key.kind, slot); !OidIsValid(entry.key.database)) {
            std::construct_at(&entry)->key = key;
            return slot;
        }
    return -1;
}

void release_slot(WorkerSlot &slot)
{
    if (slot.pid == 0)
        slot.key = {};
}

bool stop_workers(Oid database)
{
    bool any = false;
    for (const WorkerSlot &slot : slots)
        if (slot.key.database == database && slot.pid != 0 && slot.pid != MyProcPid) {
            kill(slot.pid, SIGTERM);
            any = true;
        }
    return any;
}

bool release_database(Oid database)
{
    if (stop_workers(database))
        return false;
    release_slots(database);
    return true;
}

bool hold_database(Oid database)
{
    const RegistryLock guard;
    WorkerSlot *keeper = keeper_of(database);
    if (keeper == nullptr || keeper->held_by != 0)
        return false;
    keeper->held_by = MyProcPid;
    return true;
}

void release_held_database(Oid database)
{
    {
        const RegistryLock guard;
        if (WorkerSlot *keeper = keeper_of(database); keeper != nullptr && keeper->held_by == MyProcPid)
            keeper->held_by = 0;
    }
    wake_launcher();
}

void set_launcher(int proc_number)
{
    registry->launcher = proc_number;
}
void wake_launcher()
{
    wake_process(registry->launcher);
}

void wake_keeper(Oid database)
{
    if (const WorkerSlot *keeper = keeper_of(database))
        wake_process(keeper->proc_number);
}

void request_database_scan()
{
    registry->database_scan_requested = true;
    wake_launcher();
}

bool take_database_scan_request()
{
    return registry->database_scan_requested.exchange(false);
}

void wake_lanes()
{
    for (WorkerSlot &slot : slots)
        if (slot.key.database == MyDatabaseId && slot.sleeping.exchange(false))
            wake_process(slot.proc_number);
}

void announce_relay_change()
{
    registry->relay_changes.fetch_add(1);
    for (const WorkerSlot &slot : slots)
        if (slot.key.database == MyDatabaseId)
            wake_process(slot.proc_number);
}

std::uint32_t relay_changes()
{
    return registry->relay_changes;
}

void request_keeper(Oid database)
{
    {
        const RegistryLock guard;
        const int slot = claim_slot({WorkerKind::keeper, database});
        if (slot >= 0)
            keeper_entry(slot).requested = true;
    }
    wake_launcher();
    wake_keeper(database);
}

bool start_worker(WorkerKind kind, int slot, BackgroundWorker worker)
{
    WorkerSlot &entry = worker_slot(kind, slot);
    {
        const RegistryLock guard;
        entry.started_at = Clock::now();
    }
    worker.bgw_main_arg = Int32GetDatum(slot);
    worker.bgw_notify_pid = MyProcPid;
    if (pg::call([&] { return RegisterDynamicBackgroundWorker(&worker, nullptr); }))
        return true;
    const RegistryLock guard;
    entry.started_at = {};
    entry.not_before = Clock::now() + no_room_delay;
    return false;
}

bool ensure_worker(WorkerKind kind, const BackgroundWorker &worker)
{
    int slot = -1;
    {
        const RegistryLock guard;
        slot = claim_slot({kind, MyDatabaseId});
        if (slot >= 0 && !worker_slot(kind, slot).may_start())
            return true;
    }
    return slot >= 0 && start_worker(kind, slot, worker);
}

std::optional<WorkerKey> attach_worker(WorkerKind kind, int slot)
{
    const RegistryLock guard;
    WorkerSlot &entry = worker_slot(kind, slot);
    if (!std::exchange(entry.started_at, {}) || !entry.wanted())
        return std::nullopt;
    const WorkerSlot *keeper = keeper_of(entry.key.database);
    if (keeper == nullptr || keeper->held_by != 0 || (keeper != &entry && keeper->pid == 0))
        return std::nullopt;
    entry.pid = MyProcPid;
    entry.proc_number = pg::compat::my_proc_number();
    entry.attached_at = Clock::now();
    entry.asked_at = {};
    entry.sleeping = false;
    return entry.key;
}

void detach_worker(WorkerKind kind, int slot, End end)
{
    WorkerSlot &entry = worker_slot(kind, slot);
    const Oid database = entry.key.database;
    const bool is_keeper = kind == WorkerKind::keeper;
    {
        const RegistryLock guard;
        note_end(entry, end);
        if (end == End::obsolete && !entry.requested)
            is_keeper ? release_slots(database) : release_slot(entry);
    }
    is_keeper ? wake_launcher() : wake_keeper(database);
}

} // namespace outbox::relay
