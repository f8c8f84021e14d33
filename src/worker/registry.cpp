#include "worker/registry.hpp"

#include "pg/compat.hpp"
#include "pg/settings.hpp"
#include "worker/notes.hpp"

extern "C" {
#include "postmaster/bgworker.h"
#include "storage/lwlock.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::seconds startup_limit{10}; // by then a worker is up, or has failed

struct Registry {
    int launcher = -1;
    std::atomic<bool> launcher_woken;
    std::atomic<bool> launcher_counts_crash;
    std::atomic<bool> database_scan_requested;
    std::atomic<std::uint32_t> relay_changes;
    std::atomic<Clock::time_point> last_detached_at;
    std::array<std::atomic<int>, worker_kinds.size()> ever_used; // slots of each kind
};

Registry *registry;
std::span<WorkerSlot> slots;
std::span<Oid> databases; // of the slots
LWLock *lock;
WorkerSlot *attached;
std::atomic<bool> *own_woken; // null in a backend

Size slot_count()
{
    return mul_size(worker_kinds.size(), static_cast<Size>(registry_capacity()));
}

Size shmem_size()
{
    return add_size(MAXALIGN(sizeof(Registry)), mul_size(slot_count(), sizeof(WorkerSlot) + sizeof(Oid)));
}

std::size_t first_slot(WorkerKind kind)
{
    return static_cast<std::size_t>(kind) * registry_capacity();
}

WorkerSlot *keeper_of(Oid database)
{
    const int slot = find_slot({WorkerKind::keeper, database});
    return slot < 0 ? nullptr : &keeper_entry(slot);
}

void release_slots(Oid database)
{
    for_each_worker(database, [](WorkerSlot &entry, int) { release_slot(entry); });
}

// A worker that failed before is started again after 1, 2, 4 ... 60 seconds.
Clock::time_point next_start(int failures)
{
    return Clock::now() + std::chrono::seconds(failures >= 6 ? 60 : 1 << std::max(failures - 1, 0));
}

void wake_process(int proc_number, std::atomic<bool> &woken)
{
    woken = true;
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
    if (end != End::yielded)
        entry.not_before = end == End::failed ? next_start(entry.failures) : Clock::time_point{};
    entry.enabled = entry.key.kind == WorkerKind::keeper || (entry.enabled && end == End::yielded);
    entry.turn.yielded_at = end == End::yielded ? std::optional(Clock::now()) : std::nullopt;
}

void wake_all_clients(const WorkerSlot &entry)
{
    if (ConditionVariable *clients = entry.clients)
        ConditionVariableBroadcast(clients);
}

} // namespace

pg::SharedArea registry_area()
{
    const auto attach = [](void *memory, bool is_new, LWLockPadded *locks) {
        registry = static_cast<Registry *>(memory);
        slots = {reinterpret_cast<WorkerSlot *>(static_cast<char *>(memory) + MAXALIGN(sizeof(Registry))),
                 slot_count()};
        databases = {reinterpret_cast<Oid *>(slots.data() + slots.size()), slot_count()};
        if (is_new) {
            std::construct_at(registry);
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
    return pg::settings::max_lanes();
}

WorkerSlot &worker_slot(WorkerKind kind, int slot)
{
    return slots[first_slot(kind) + slot];
}

std::span<const Oid> slot_databases(WorkerKind kind)
{
    return databases.subspan(first_slot(kind), registry->ever_used[static_cast<std::size_t>(kind)]);
}

bool WorkerSlot::starting() const
{
    return started_at && Clock::now() - *started_at < startup_limit;
}

int find_slot(const WorkerKey &key)
{
    int found = -1;
    for_each_slot(key.kind, key.database,
                  [&](const WorkerSlot &entry, int slot) { found = entry.key == key ? slot : found; });
    return found;
}

int claim_slot(const WorkerKey &key)
{
    if (const int known = find_slot(key); known >= 0)
        return known;
    const std::span<const Oid> used = slot_databases(key.kind);
    const auto slot = static_cast<int>(std::ranges::find(used, InvalidOid) - used.begin());
    if (slot == registry_capacity())
        return -1;
    WorkerSlot *entry = std::construct_at(&worker_slot(key.kind, slot));
    entry->key = key;
    entry->enabled = key.kind == WorkerKind::keeper;
    databases[first_slot(key.kind) + slot] = key.database;
    if (slot == std::ssize(used))
        ++registry->ever_used[static_cast<std::size_t>(key.kind)];
    return slot;
}

void release_slot(WorkerSlot &slot)
{
    if (slot.pid != 0 || slot.client_pid != 0)
        return;
    slot.key = {};
    databases[&slot - slots.data()] = InvalidOid;
    // No later commit can find these clients, not even the drop, which is visible before its callbacks run.
    wake_all_clients(slot);
}

bool stop_workers(Oid database)
{
    bool any = false;
    for_each_worker(database, [&](const WorkerSlot &entry, int) {
        if (entry.pid != 0 && entry.pid != MyProcPid) {
            kill(entry.pid, SIGTERM);
            any = true;
        }
    });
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
    own_woken = &registry->launcher_woken;
}

std::atomic<bool> &launcher_counts_crash()
{
    return registry->launcher_counts_crash;
}

void wake_launcher()
{
    wake_process(registry->launcher, registry->launcher_woken);
}

// A worker that is just exiting wakes the launcher itself.
void wake_worker(WorkerSlot &entry)
{
    ConditionVariable *clients = entry.clients;
    if (clients != nullptr)
        ConditionVariableSignal(clients);
    const int proc_number = entry.proc_number;
    if (clients == nullptr || entry.enabled) // the relay may have changed its kind
        proc_number >= 0 ? wake_process(proc_number, entry.woken) : wake_launcher();
}

void request_worker(WorkerSlot &entry)
{
    entry.requested = true;
    wake_worker(entry);
}

void wake_keeper(Oid database)
{
    if (WorkerSlot *keeper = keeper_of(database))
        request_worker(*keeper);
}

bool take_wakeup()
{
    return own_woken != nullptr && own_woken->exchange(false);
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

void announce_relay_change(Oid database)
{
    count_relay_change();
    wake_for_relay_change(database);
}

void count_relay_change()
{
    registry->relay_changes.fetch_add(1);
}

void wake_for_relay_change(Oid database)
{
    for_each_worker(database, [](WorkerSlot &entry, int) {
        request_worker(entry);
        wake_all_clients(entry);
    });
}

std::uint32_t relay_changes()
{
    return registry->relay_changes;
}

void request_keeper(Oid database)
{
    const RegistryLock guard;
    if (const int slot = claim_slot({WorkerKind::keeper, database}); slot >= 0) {
        keeper_entry(slot).enabled = true;
        request_worker(keeper_entry(slot));
    }
}

void enable_worker(WorkerSlot &entry)
{
    if (!std::exchange(entry.enabled, true)) {
        entry.turn.yielded_at.reset();
        entry.turn.waiting_since.reset();
        wake_launcher();
    }
}

WorkerSlot *ensure_worker(WorkerKind kind)
{
    const int slot = claim_slot({kind, MyDatabaseId});
    if (slot < 0)
        return nullptr;
    enable_worker(worker_slot(kind, slot));
    return &worker_slot(kind, slot);
}

std::optional<WorkerKey> attach_worker(WorkerKind kind, int slot)
{
    WorkerKey expected;
    std::memcpy(&expected, MyBgworkerEntry->bgw_extra, sizeof(expected));
    const RegistryLock guard;
    WorkerSlot &entry = worker_slot(kind, slot);
    if (entry.key != expected || !std::exchange(entry.started_at, {}) || !entry.enabled || entry.pid != 0)
        return std::nullopt;
    const WorkerSlot *keeper = keeper_of(entry.key.database);
    if (keeper == nullptr || keeper->held_by != 0)
        return std::nullopt;
    worker::notes::take_over(entry);
    attached = &entry;
    own_woken = &entry.woken;
    entry.pid = MyProcPid;
    entry.proc_number = pg::compat::my_proc_number();
    entry.attached_at = Clock::now();
    entry.asked_at = {};
    entry.sleeping = entry.has_events = entry.missed_events = false;
    entry.requested = entry.requested && kind == WorkerKind::keeper; // which clears it when it reads the catalog
    Turn &turn = entry.turn;
    turn.ready_at = turn.next_work = turn.idle_since = turn.asked_to_yield_at = Clock::time_point{};
    return entry.key;
}

WorkerSlot &own_slot()
{
    return *attached;
}

void detach_worker(WorkerKind kind, int slot, End end)
{
    WorkerSlot &entry = worker_slot(kind, slot);
    const Oid database = entry.key.database;
    const bool is_keeper = kind == WorkerKind::keeper;
    {
        const RegistryLock guard;
        note_end(entry, end);
        if (end == End::yielded)
            worker::notes::hand_over(entry);
        registry->last_detached_at = Clock::now();
        const bool is_unwanted = is_keeper && end == End::obsolete && !entry.requested;
        if (is_unwanted && entry.uses_default_exchange == true)
            entry.enabled = false; // until request_keeper()
        else if (is_unwanted)
            release_slots(database);
        else if (!is_keeper && (end == End::obsolete || keeper_of(database) == nullptr))
            release_slot(entry);
    }
    if (!is_keeper && end != End::yielded)
        wake_keeper(database);
    wake_launcher();
}

Clock::time_point last_detached_at()
{
    return registry->last_detached_at;
}

} // namespace outbox::relay
