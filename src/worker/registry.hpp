// Who works where: the launcher, the keeper of each database, and the lanes, in shared memory.
//
// Backends read it without a lock to wake a worker: the worst a stale entry does is to set another process's
// latch. Everything else is read and written under the registry's lock.
#pragma once

#include "pg/shared_area.hpp"

#include <chrono>
#include <optional>

extern "C" {
#include "postmaster/bgworker.h"
}

namespace outbox::relay {

// One for all processes, and nobody sets it back: for how long something lasts, and when it is due.
using Clock = std::chrono::steady_clock;

enum class WorkerKind : std::uint8_t { keeper, lane, archiver, jobs };
constexpr int worker_kinds = 4;

// How a worker ended.
enum class End : std::uint8_t {
    failed,   // on an error, or without a word: it is started again after a while
    in_order, // as asked: it may be started again at once
    obsolete, // there is nothing left for it to do: its entry is given back
};

struct WorkerKey {
    WorkerKind kind{};
    Oid database = InvalidOid; // InvalidOid: the slot is unused
    int id = 0;                // of a lane: its relay
    int shard = 0;             // and its number
    bool operator==(const WorkerKey &) const = default;
};

// A worker that is running or wanted. All kinds share one life cycle and one restart policy.
struct WorkerSlot {
    WorkerKey key;
    pid_t pid = 0; // 0: not running
    int proc_number = -1;
    std::optional<Clock::time_point> started_at; // when it was handed to the postmaster; none: not expected
    Clock::time_point attached_at;
    std::optional<Clock::time_point> asked_at; // when it was asked to stop because it was stalled
    int failures = 0;                          // consecutive
    Clock::time_point not_before;              // the earliest restart
    bool requested = false;                    // wanted again, even if it is about to exit as obsolete
    pid_t held_by = 0;                         // of a keeper: a backend whose DDL needs the database without workers
    std::atomic<bool> sleeping;                // wants to be woken by a commit that wrote events
    std::atomic<std::uint32_t> reclaim_requests;
    std::size_t target = 0; // of a lane: a hash of where it publishes

    bool wanted() const { return OidIsValid(key.database) && pid == 0; }
    bool starting() const;
    bool may_start() const { return wanted() && !starting() && Clock::now() >= not_before; }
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

// Each kind has as many slots as the server can have workers, numbered from 0.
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

// Under the lock. -1: none.
int find_slot(const WorkerKey &key);
inline int find_lane(Oid database, int relay_id, int lane)
{
    return find_slot({WorkerKind::lane, database, relay_id, lane});
}
// Under the lock. Finds the slot or takes an unused one; -1: all are in use.
int claim_slot(const WorkerKey &key);
// Under the lock. Gives the slot back, unless its worker runs.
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
void wake_launcher();
void wake_keeper(Oid database);

// The launcher must look at the list of databases again.
void request_database_scan();
bool take_database_scan_request();

// After a commit that wrote events: wakes the sleeping lanes of this database, and its keeper if that awaits the first.
void wake_lanes();

// After a commit that changed relays of this database: its workers read them again.
void announce_relay_change();
std::uint32_t relay_changes();

// Asks for the keeper of this database, and wakes the launcher. A keeper on its way out comes back.
void request_keeper(Oid database);

// Asks the postmaster for the slot's worker, which gets the slot's number as its argument. False: the server has no
// room for it. Throws pg::Error.
bool start_worker(WorkerKind kind, int slot, BackgroundWorker worker);
// The same for a kind of which this database has one worker, unless that is running or not yet due.
bool ensure_worker(WorkerKind kind, const BackgroundWorker &worker);
// Called by the new worker. nullopt: it is no longer wanted.
std::optional<WorkerKey> attach_worker(WorkerKind kind, int slot);
// Called from its before_shmem_exit callback.
void detach_worker(WorkerKind kind, int slot, End end);

} // namespace outbox::relay
