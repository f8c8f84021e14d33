// What the clients of a lane share. The lane has a slot in the registry like any other, so commits and statistics find
// it, but no worker is started for it. Nothing here is needed for the guarantees: those rest on the lane's lock and on
// its tables. C++ regime.
#pragma once

#include "base/retry_pace.hpp"
#include "base/try_order.hpp"
#include "consumer/consumer_relay.hpp"
#include "consumer/failing_tenants.hpp"
#include "consumer/suspects.hpp"
#include "pg/advisory_lock.hpp"
#include "pg/guard.hpp"
#include "relay/store/log_probes.hpp"
#include "worker/registry.hpp"

#include <array>

namespace outbox::consumer {

using relay::Clock;

// A summary of the lane's rows in outbox.parked, which spares most batches all queries on that table.
struct ParkedSummary {
    std::optional<std::uint32_t> relay_changes; // when it was made, because a user's decision outdates it
    std::int64_t rows = 0;                      // that are parked or blocking; it may be too high
    Clock::time_point found_full_at{};          // when a count last reached max_parked
    Clock::time_point none_due_until{};
    relay::LogProbes probes{};
};

// How often the client has left out the event that leads its batches. See outcome.hpp.
struct Omissions {
    static constexpr int times_to_fail = 3;

    log::EventId leader;
    log::EventId newest; // of the first such batch; a later event may only have been too new for a join's snapshot
    int times = 0;
};

struct FailureHistory {
    TryOrder order;
    ProbeHints hints;
    Omissions omissions;
    ConsumerPace pace;
    FailingTenants tenants;
    std::int64_t parked_at_success = 0;
    log::EventId delivered_probe;   // the last one from the end of the log
    bool has_failed_in_log = false; // the last untried event that failed was not parked
};

// What a lane knows of its failures. A transaction changes a copy, which becomes the lane's at the commit.
struct Failures : FailureHistory {
    FailurePolicy policy; // kept with the lane's statistics
};

struct LaneState {
    FailureHistory history;
    ParkedSummary parked;
    Suspects suspects;
    bool has_order_error = false; // see one_per_key.hpp
    Clock::time_point looked_at;
    pid_t looked_by = 0;
    Clock::time_point taken_at;        // of the last batch
    Clock::time_point recorded_at;     // by a client
    Clock::time_point keeper_asked_at; // to record what a client could only pass over
    Clock::time_point reserved_at;     // for the keeper
    std::size_t wanted_events = 0;     // the most that a client has asked for since the last ack or pass of the keeper
    bool needs_keeper = false;
    bool awaits_standby = false;        // the last batch had to wait long for it, and was not handed over
    std::uint32_t reclaim_requests = 0; // when the batch was taken

    // Only in lane 0: when the keeper last scheduled the relay's heads (parked_queries.hpp).
    Clock::time_point scheduled_at;
    std::uint32_t scheduled_at_change = 0;
};

struct SharedLane {
    int slot;
    relay::WorkerSlot &entry; // `sleeping`: the last look found nothing, and no commit has come since
    LaneState &state;
};

pg::SharedArea shared_lanes_area();

// Takes the registry's lock, and gives each lane a slot. False: outbox_relay.max_lanes leaves no room.
bool take_slots(const ConsumerRelay &relay);
pg::Error no_room_for(const ConsumerRelay &relay);
// Under the registry's lock. Takes a slot if the lane has none, or throws pg::Error.
SharedLane shared_lane(const ConsumerRelay &relay, int lane);
// Under the registry's lock. For a client without a lock: a slot that it took after DROP EXTENSION would never be
// freed.
std::optional<SharedLane> find_shared_lane(const ConsumerRelay &relay, int lane);
// Under the registry's lock. A lane keeps its slot while a client has a batch.
SharedLane shared_lane_at(int slot);

// Under the registry's lock, while no other session can read the lane.
Failures failures_of(const SharedLane &lane);
void share_failures(const SharedLane &lane, const Failures &failures);

// Has a waiting client look at the lane.
void offer(const SharedLane &lane);
// Wakes the keeper, at most once a second. It comes back by itself while it finds work.
void ask_keeper(const SharedLane &lane);
// Also keeps clients off the lane for a moment, at most once a second. A client that rolls back and calls again
// immediately would otherwise always come before the keeper.
void reserve_for_keeper(const SharedLane &lane);
bool is_reserved_for_keeper(const SharedLane &lane);

// The locks of a client or the keeper on one lane. They last until the (sub)transaction ends, or until release().
class LaneLocks {
  public:
    LaneLocks(const ConsumerRelay &relay, int lane);
    // False: another session has the lane, is changing the relay's parked events, or is dropping the extension.
    bool acquire(bool waits_for_lane = false);
    void release();

  private:
    struct Lock {
        LOCKTAG tag;
        LOCKMODE mode;
    };
    std::array<Lock, 3> locks_;
};

} // namespace outbox::consumer
