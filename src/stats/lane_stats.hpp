// What every lane shows of itself: one entry per worker slot, in shared memory. A lane writes its own entry
// whole; outbox.stats() copies it out. An entry outlives its lane, and a restart of the server (stats_file.hpp), so
// that counts go on.
#pragma once

#include "base/dead_letter_queues.hpp"
#include "base/failure_policy.hpp"
#include "base/lost_consumers.hpp"
#include "pg/shared_area.hpp"
#include "stats/lane_counts.hpp"

namespace outbox::stats {

// The states of a lane (docs/internals/architecture.md has them as one picture).
enum class LaneState : std::uint8_t {
    stopped,      // no worker
    starting,     // worker started, position not read yet
    unconfigured, // no broker is set
    connecting,
    backing_off, // could not connect, or lost the connection: waits before the next try
    idle,        // everything visible is settled
    relaying,
    waiting_for_lease, // another connection holds the lane's lease
    waiting_for_queue, // a watched queue holds too many messages
    blocked,           // the broker sent connection.blocked
    holding,           // a route is full, too many events are parked, or the synchronous standby is behind
    probing,           // tries one message on a full route
    throttled,         // publishes as fast as max_rate allows
    draining,          // settles the last events before the number of lanes changes
    stopping,          // waits for the last confirms
    failing,           // its keeper says so: it keeps crashing, or stands still and does not end
};

const char *name_of(LaneState state);

// A detail of `holding`.
inline constexpr const char *awaiting_standby = "waiting for a synchronous standby (synchronous_standby_names)";

// What the broker said last of a queue that the relay watches.
struct WatchedQueue {
    char name[256];        // "": none is watched here
    std::int64_t messages; // ready for consumers
    std::int64_t seen_at;  // 0: the depth is not known
};

// Counts like LaneCounts.
struct SenderFailures {
    std::int64_t count;
    std::int64_t last_at;
    char last_cause[256];
};

struct LoggedWarning {
    std::size_t topic; // a hash
    std::chrono::steady_clock::time_point at;
};

// Only in the entry of a relay's first lane. Each lane changes it in place, and write_entry() leaves it as it is.
struct SharedByLanes {
    std::array<LoggedWarning, 4> logged; // with their hints, at most eight lines a minute
    Arrears arrears;
    std::int64_t confirmed; // when they were last counted
};

struct LaneStats : LaneCounts {
    using Time = std::chrono::steady_clock::time_point;
    Oid database;
    std::int32_t relay_id;
    std::int16_t lane;
    LaneState state;
    std::int32_t pid;   // 0: no worker
    std::int64_t since; // of the state
    char detail[256];   // what the state waits on
    char broker[256];   // without the password
    std::int64_t in_flight;
    std::int64_t claimed;
    std::int64_t oldest_claim;
    Time moved_at;       // when something last moved, or nothing had to: its keeper watches it
    std::int64_t memory; // bytes of private memory of the worker and its senders
    Time lease_seen_at;  // when a connection of this lane was last seen to hold its lease; Time{}: never
    WatchedQueue queues[8];
    SenderFailures sender_failures;
    LostConsumers lost_consumers; // of an inbox
    DeadLetterQueues dead_letter_queues;
    RoutePolicies routes;
    std::int64_t delivered_at; // when its worker last showed a higher `confirmed`
    std::int64_t options_hash; // with which its parked events were last scheduled; 0: not known
    char broker_risk[256];     // transport::Status::risk
    SharedByLanes shared;
};
static_assert(std::is_trivially_copyable_v<LaneStats>);

pg::SharedArea lane_stats_area();

int lane_stats_capacity();

// Copies an entry out of shared memory.
void read_entry(int slot, LaneStats *into);
// Much cheaper. InvalidOid: the entry is unused.
Oid database_of(int slot);
// Copies the lane's own one into it. If it was reset meanwhile, so is the lane's own.
void write_entry(int slot, LaneStats *own);

// For a lane without a worker. `change` runs under the entry's lock, and must not raise an error.
void change_entry(int slot, void (*change)(LaneStats &entry, const void *context), const void *context);
template <typename F>
void change_entry(int slot, const F &change)
{
    change_entry(
        slot, [](LaneStats &entry, const void *context) { (*static_cast<const F *>(context))(entry); }, &change);
}

// -1: it has none.
int find_entry(Oid database, int relay_id, int lane);
// What a lane of this database shows; all zero if it never ran.
LaneStats shown_by(int relay_id, int lane);
// A TimestampTz counts from here.
inline constexpr FailurePolicy::Time server_epoch{std::chrono::sys_days(std::chrono::year(2000) / 1 / 1)};

// A key can be alone in its lane, whose policy `own` then cannot tell that the destination is at fault. This returns
// whether the relay as a whole mostly fails. If the fault is unknown, it is also enough that another lane is failing
// too, and none has delivered since the last began to.
bool other_lanes_fail(int relay_id, int lane, int lanes, const FailurePolicy &own, Fault fault);
// Since when a route of this lane mostly fails, by itself or together with the other lanes. Time{} if none does.
FailurePolicy::Time mostly_failing_since(const LaneStats &shown);
// The last success of the lane's first route. A quiet lane may get only a few bad events for hours, so the same route's
// successes in other lanes count too, unless this one mostly fails.
FailurePolicy::Time route_worked_at(const LaneStats &shown);
// Whether a warning about failed events may go to the server log now. All lanes of a relay share this limit, because a
// partial failure hits each of them. It admits each topic once a minute.
bool admits_event_warning(int relay_id, int lane, std::string_view topic);
// Makes the entry that of the lane: with the counts that it has had, if the server knows them from before a restart.
void take_entry(int slot, Oid database, int relay_id, int lane);
// Nobody will work here again: the entry is nobody's.
void clear_entry(int slot);

// Counts anew from now on: for the relay's lanes, or, with 0, for all of the database's.
void reset_entries(Oid database, int relay_id);

// Its keeper shows what is wrong with a lane that cannot do so itself.
void show_failing(int slot, const char *detail);

// However a lane ended: its entry keeps its counts, and shows no worker. A lane that has yielded keeps its state too.
void show_stopped(int slot, bool keeps_state = false);

// The entry itself, while the server has no process but the postmaster.
LaneStats &entry_at_rest(int slot);

} // namespace outbox::stats
