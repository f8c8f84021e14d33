// Who works where: the launcher, the keeper of each database, and the lanes, in shared memory.
//
// A worker keeps its slot here while it has no process. Its keeper enables it, and the launcher starts it whenever the
// server has room (supervisor/worker_starter.hpp).
//
// Backends read it without a lock to wake a worker: the worst a stale entry does is to set another process's
// latch. Everything else is read and written under the registry's lock, unless it is atomic.
#pragma once

#include "pg/shared_area.hpp"

#include <bitset>
#include <chrono>
#include <optional>
#include <span>
#include <vector>

extern "C" {
#include "miscadmin.h"
#include "storage/condition_variable.h"
}

namespace outbox::relay {

// One for all processes, and nobody sets it back: for how long something lasts, and when it is due.
using Clock = std::chrono::steady_clock;

enum class WorkerKind : std::uint8_t { keeper, lane, archiver, jobs, scheduler };
constexpr std::array worker_kinds{WorkerKind::keeper, WorkerKind::lane, WorkerKind::archiver, WorkerKind::jobs,
                                  WorkerKind::scheduler};

// What runs in a lane slot. The keeper supervises an inbox or a pull as a relay with one lane.
enum class LaneKind : std::uint8_t { relay, inbox, pull };
inline const char *noun_of(LaneKind kind)
{
    return std::array{"relay", "inbox", "pull"}.at(static_cast<std::size_t>(kind));
}

// The name of the relay whose lane sends all webhooks.
inline constexpr const char *webhook_relay = "outbox.webhooks";

// How a worker ended.
enum class End : std::uint8_t {
    failed,   // on an error, or without a word: it is started again after a while
    in_order, // as asked: it may be started again at once
    obsolete, // there is nothing left for it to do: its entry is given back
    yielded,  // to make room for another worker: it is started again when it has work (turns.hpp)
};

struct WorkerKey {
    WorkerKind kind{};
    Oid database = InvalidOid; // InvalidOid: the slot is unused
    int id = 0;                // of a lane: its relay
    int shard = 0;             // and its number
    bool operator==(const WorkerKey &) const = default;
};

// Hashes of role names, one bit each (supervisor/stored_names.hpp).
using RoleSet = std::bitset<4096>;

// What decides when a worker runs, if the server has too few worker processes for all.
struct Turn {
    // Reported by the running worker. Time{}: not yet.
    std::atomic<Clock::time_point> ready_at;
    std::atomic<Clock::time_point> next_work;
    std::atomic<Clock::time_point> idle_since;
    // Set by the launcher.
    std::atomic<Clock::time_point> asked_to_yield_at;
    std::optional<Clock::time_point> waiting_since;
    std::optional<Clock::time_point> yielded_at; // when its last process ended, if it yielded

    // What a worker needs to know of its earlier turns.
    int failed_turns = 0; // of a lane, in a row
    struct {
        std::uint64_t xid = 0; // 0: none
        std::int64_t last_id = 0;
        int window_size = 0;
    } last_chunk; // of the jobs
};

// A worker that is running or wanted. All kinds share one life cycle and one restart policy.
struct WorkerSlot {
    WorkerKey key;
    pid_t pid = 0; // 0: not running
    int proc_number = -1;
    std::atomic<bool> woken;                     // see take_wakeup()
    std::atomic<bool> sleeping;                  // wants to be woken by a commit that wrote events
    std::atomic<bool> has_events;                // such a commit has come since it last read the log
    std::atomic<bool> missed_events;             // a commit has written events since then without waking it
    std::atomic<bool> requested;                 // a change needs it, so it is started again even if it is just exiting
    bool enabled = false;                        // the launcher may start it
    std::optional<Clock::time_point> started_at; // when it was handed to the postmaster; none: not expected
    Clock::time_point attached_at;
    std::optional<Clock::time_point> asked_at; // when it was asked to stop because it was stalled
    int failures = 0;                          // consecutive
    Clock::time_point not_before;              // the earliest restart
    Turn turn;
    std::size_t target = 0; // a hash of where a lane publishes, or of the archiver's setting

    // Of a keeper.
    pid_t held_by = 0;          // a backend whose DDL needs the database without workers
    Oid extension = InvalidOid; // the one that its database's slots belong to
    int workers_needed = 0;     // by its database, including itself. 0: it has not found the extension
    RoleSet stored_roles;       // that its database's destinations name
    // Whether its database publishes to the exchange "outbox" (relay/lane/shared_target.hpp). None: not yet known.
    std::optional<bool> uses_default_exchange;

    // Of a lane.
    char name[NAMEDATALEN] = {}; // its relay's
    LaneKind lane_kind = LaneKind::relay;
    std::atomic<bool> counts_crash;    // crash_mark.hpp
    std::atomic<bool> lacks_transform; // that is why it last backed off
    std::atomic<std::uint32_t> reclaim_requests;
    std::atomic<Clock::time_point> caught_up_at; // of a pull: when its source last had no backlog

    // Of a lane with a consumer, which is never enabled (consumer/shared_lane.hpp).
    std::atomic<ConditionVariable *> clients; // where they wait
    pid_t client_pid = 0;                     // of the session that has a batch

    // Of a scheduler (schedule_alarm.hpp).
    std::atomic<std::int64_t> alarm = std::numeric_limits<std::int64_t>::min();

    bool starting() const;
    bool occupies_process() const { return pid != 0 || starting(); }
};

pg::SharedArea registry_area();

// Holds the registry's lock while it lives. Server regime code must not raise errors meanwhile: the lock would
// be released by the transaction's abort, not by this object.
class RegistryLock {
  public:
    RegistryLock();
    ~RegistryLock();
    RegistryLock(const RegistryLock &) = delete;
    RegistryLock &operator=(const RegistryLock &) = delete;
};

// Each kind has this many slots, numbered from 0.
int registry_capacity();
WorkerSlot &worker_slot(WorkerKind kind, int slot);
inline WorkerSlot &keeper_entry(int slot)
{
    return worker_slot(WorkerKind::keeper, slot);
}
inline WorkerSlot &lane_entry(int slot)
{
    return worker_slot(WorkerKind::lane, slot);
}

// The database of each slot, up to the last that was ever used. It is compact, because every commit searches it.
std::span<const Oid> slot_databases(WorkerKind kind);

// Calls visit(entry, slot) for the used slots of a database; InvalidOid: of all databases.
template <typename F>
void for_each_slot(WorkerKind kind, Oid database, F &&visit)
{
    const std::span<const Oid> databases = slot_databases(kind);
    for (int slot = 0; slot < std::ssize(databases); ++slot)
        if (OidIsValid(database) ? databases[slot] == database : OidIsValid(databases[slot]))
            visit(worker_slot(kind, slot), slot);
}
template <typename F>
void for_each_worker(Oid database, F &&visit)
{
    for (const WorkerKind kind : worker_kinds)
        for_each_slot(kind, database, visit);
}

// Under the lock. -1: none.
int find_slot(const WorkerKey &key);
inline int find_lane(Oid database, int relay_id, int lane)
{
    return find_slot({WorkerKind::lane, database, relay_id, lane});
}
// Under the lock. Finds the slot or takes an unused one; -1: all are in use.
int claim_slot(const WorkerKey &key);
// Under the lock. Gives the slot back, unless its worker runs or a client has a batch.
void release_slot(WorkerSlot &slot);
// Under the lock. Asks the database's workers, other than the caller, to exit. False: none runs.
bool stop_workers(Oid database);
// Under the lock. Forgets a database that is no more, or no longer chosen. False: workers that its keeper has left
// running are asked to end first, so it is to be called again.
bool release_database(Oid database);

// Holds a database for DDL: none of its workers is started meanwhile. False: it has no keeper, or is held already.
bool hold_database(Oid database);
void release_held_database(Oid database);

void set_launcher(int proc_number); // -1: none
// The launcher's counterpart of WorkerSlot::counts_crash.
std::atomic<bool> &launcher_counts_crash();
void wake_launcher();
// Wakes the worker's process, or else the launcher. For a lane with a consumer, it wakes one client.
void wake_worker(WorkerSlot &entry);
// The same, and a worker that has yielded is started again.
void request_worker(WorkerSlot &entry);
void wake_keeper(Oid database);
// Whether one of these functions has woken this process since the last call.
bool take_wakeup();

// The launcher must look at the list of databases again.
void request_database_scan();
bool take_database_scan_request();

// After a commit that changed relays of this database: its workers read them again. InvalidOid: of all databases.
void announce_relay_change(Oid database = MyDatabaseId);
// Its two steps.
void count_relay_change();
void wake_for_relay_change(Oid database);
std::uint32_t relay_changes();

// Asks for the keeper of this database, and wakes the launcher. A keeper on its way out comes back.
void request_keeper(Oid database);

// Under the lock. Has the launcher start the worker. It stays enabled until it ends other than by yielding.
void enable_worker(WorkerSlot &entry);
// The same for a kind of which this database has one worker. Null: all slots are in use.
WorkerSlot *ensure_worker(WorkerKind kind);
// Called by the new worker, which has its WorkerKey in bgw_extra. nullopt: it is no longer wanted.
std::optional<WorkerKey> attach_worker(WorkerKind kind, int slot);
// The slot of this process, once it is attached.
WorkerSlot &own_slot();
// Called from its before_shmem_exit callback.
void detach_worker(WorkerKind kind, int slot, End end);
// When the last worker did so. Its process takes a moment longer to end.
Clock::time_point last_detached_at();

} // namespace outbox::relay
