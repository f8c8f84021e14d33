#include "consumer/upkeep.hpp"

#include "consumer/batch_report.hpp"
#include "consumer/parked_queries.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/store/lanes_change.hpp"
#include "relay/store/parked_table.hpp"
#include "stats/lane_stats.hpp"
#include "worker/commit_actions.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/worker.hpp"

#include <csignal>

namespace outbox::consumer {

namespace {

// The keeper has other work. The events that it finds for clients become outstanding, and are read again by ID.
constexpr BatchLimits limits_of_a_pass{.events = 100, .has_retries = false, .passed = 100'000};

// outbox.relay_status() knows this failure by its SQLSTATE, connection_failure. A client's own errors have another.
std::string disconnects_error()
{
    return "its client disconnected " + std::to_string(Suspects::disconnects_to_fail) +
           " times in a row while it had only this event (SQLSTATE 08006)";
}

// Dead events stop blocking their keys when the option on_dead no longer says so.
bool release_blocked_keys(const ConsumerRelay &relay)
{
    static pg::Query<> select("SELECT FROM outbox.parked WHERE relay_id = $1 AND blocking LIMIT 1");
    if (relay::parking_rules(*relay.options).dead_blocks || select({relay.relay_id}).empty())
        return false;
    relay::release_dead(relay.relay_id);
    return true;
}

// Users' decisions and new options announce a change of relays. The interval is for dead events that expire, and for
// what a client parks at the same time as such a change. Returns false if it must be repeated soon.
bool tend_parked(const ConsumerRelay &relay, std::uint32_t relay_changes)
{
    constexpr std::chrono::minutes interval{1};
    {
        const relay::RegistryLock lock;
        const LaneState &state = shared_lane(relay, 0).state;
        if (state.scheduled_at_change == relay_changes && Clock::now() - state.scheduled_at < interval)
            return true;
    }
    bool is_locked = false;
    relay::in_transaction("scheduling parked events", [&] {
        is_locked = relay::lock_parked(relay.relay_id);
        const bool has_released = is_locked && release_blocked_keys(relay);
        if (is_locked && (schedule_all_heads(relay.relay_id) || has_released))
            relay::announce_relay_change_at_commit();
    });
    if (is_locked) {
        const relay::RegistryLock lock;
        LaneState &state = shared_lane(relay, 0).state;
        state.scheduled_at = Clock::now();
        state.scheduled_at_change = relay_changes;
    }
    return is_locked;
}

// See relay::options_hash().
void retry_if_options_are_new(const ConsumerRelay &relay, std::int64_t hash)
{
    const int slot = stats::find_entry(MyDatabaseId, relay.relay_id, 0);
    const std::int64_t known = stats::shown_by(relay.relay_id, 0).options_hash;
    if (slot < 0 || known == hash)
        return;
    if (known != 0)
        relay::in_transaction("scheduling parked events", [&] {
            if (retry_failed(relay.relay_id))
                relay::announce_relay_change_at_commit();
        });
    stats::change_entry(slot, [&](stats::LaneStats &shown) { shown.options_hash = hash; });
}

class LanePass {
  public:
    LanePass(const ConsumerRelay &relay, int lane) : relay_(relay), lane_(lane) {}

    // Returns whether it has recorded something, or has yet to.
    bool run()
    {
        if (!prepare())
            return known_.needs_keeper;
        worker::with_disk_reserve(worker::DiskNeed::last_record,
                                  [this] { relay::in_transaction("passing events", [this] { record(); }); });
        if (!batch_)
            return true;
        const relay::RegistryLock lock;
        const SharedLane shared = shared_lane(relay_, lane_);
        shared.state.needs_keeper = false;
        if (known_.suspects.culprit() && settlement_) // clients keep off the lane while it has a culprit
            share_failures(shared, settlement_->failures);
        if (known_.suspects.culprit())
            shared.state.suspects = {};
        if (settlement_)
            report_committed(shared, *batch_, *settlement_);
        if (!batch_->deliveries.empty())
            offer(shared);
        if (batch_->passed >= limits_of_a_pass.passed)
            relay::wake_keeper(MyDatabaseId);
        return settlement_.has_value();
    }

  private:
    // Clients that acknowledge events record all that is needed.
    bool prepare()
    {
        const relay::RegistryLock lock;
        const SharedLane shared = shared_lane(relay_, lane_);
        stats::change_entry(shared.slot, [](stats::LaneStats &shown) { shown.delivered.advance(Clock::now()); });
        slot_ = shared.slot;
        known_ = shared.state;
        const bool is_busy = Clock::now() - known_.recorded_at < std::chrono::seconds(1);
        return shared.entry.client_pid == 0 && shared.entry.pid == 0 &&
               (known_.needs_keeper || relay_.lanes_change || !is_busy);
    }

    // Clients that keep reading the same events in vain may never leave the lane free, so the keeper then queues.
    void record()
    {
        batch_.reset();
        if (!LaneLocks(relay_, lane_).acquire(known_.needs_keeper))
            return;
        const std::optional<RelayState> state = load_state(relay_.name);
        // A pull that inherits positions makes its dead letters only of events that the lane has not passed.
        if (!state || state->relay != relay_ || relay_.awaits_pull)
            return;
        auto [summary, failures] = shared_summary();
        const std::optional<log::EventId> culprit = known_.suspects.culprit();
        batch_ = read_batch(*state, lane_, slot_, culprit ? BatchLimits{1} : take_limits(), summary, failures);
        share(summary, batch_->failures);
        Outcome outcome = outcome_for_all(*batch_, Fate::again);
        const bool has_culprit = !batch_->deliveries.empty() && batch_->deliveries.front().row.id == culprit;
        if (has_culprit) {
            outcome.fates.front() = Fate::failed;
            outcome.error = disconnects_error();
        }
        if (has_culprit || needs_record(*batch_) || batch_->has_searched)
            settlement_ = end_batch(*batch_, outcome);
    }

    // The record must cover a client's whole batch, or that client would still search for the rest.
    BatchLimits take_limits() const
    {
        BatchLimits limits = limits_of_a_pass;
        const relay::RegistryLock lock;
        limits.events = std::max(limits.events, std::exchange(shared_lane(relay_, lane_).state.wanted_events, 0));
        return limits;
    }

    // Both require the lane's locks, so that no client changes the summary between them.
    std::pair<ParkedSummary, Failures> shared_summary() const
    {
        const relay::RegistryLock lock;
        const SharedLane shared = shared_lane(relay_, lane_);
        return {shared.state.parked, failures_of(shared)};
    }

    void share(const ParkedSummary &summary, const Failures &failures) const
    {
        const relay::RegistryLock lock;
        const SharedLane shared = shared_lane(relay_, lane_);
        shared.state.parked = summary;
        share_failures(shared, failures);
    }

    const ConsumerRelay &relay_;
    int lane_;
    int slot_ = 0;
    LaneState known_;
    std::optional<Batch> batch_;
    std::optional<Settlement> settlement_;
};

// The next step of relay/store/lanes_change.hpp. With all locks, no client has read beyond a snapshot that is taken
// now.
void change_lanes(const relay::Relay &relay, const ConsumerRelay &locked)
{
    bool has_finished = false;
    relay::in_transaction("changing the number of lanes", [&] {
        if (relay.wanted_lanes == relay.lanes)
            return relay::cancel_lanes_change(relay);
        for (int lane = 0; lane < relay.lanes; ++lane)
            if (!LaneLocks(locked, lane).acquire() || (relay.lanes_change && !relay::is_drained(relay, lane)))
                return;
        if (relay.lanes_change)
            has_finished = relay::finish_lanes_change(relay);
        else
            relay::begin_lanes_change(relay);
        relay::announce_relay_change_at_commit();
    });
    if (has_finished)
        relay::log_lanes_change(relay);
}

struct StuckClient {
    pid_t pid;
    std::string lane;
    long long seconds;
};

} // namespace

Clock::time_point overdue_at(const SharedLane &lane)
{
    if (lane.entry.reclaim_requests != lane.state.reclaim_requests)
        return {};
    const std::chrono::milliseconds limit(pg::settings::claim_timeout);
    return limit.count() > 0 ? lane.state.taken_at + limit : Clock::time_point::max();
}

bool needs_record(const Batch &batch)
{
    return batch.passed > 0 || (batch.has_moved && batch.relay.lanes_change && batch.deliveries.empty());
}

bool tend_relay(const relay::Relay &relay)
{
    const std::uint32_t relay_changes = relay::relay_changes();
    std::optional<RelayState> state;
    std::int64_t options_hash = 0;
    relay::in_transaction("reading the relay's options", [&] {
        state = load_state(relay.name);
        options_hash = relay::options_hash(relay.relay_id);
    });
    if (!state)
        return true;
    if (!take_slots(state->relay)) {
        relay::warn_of_max_lanes("a lane");
        return true;
    }
    retry_if_options_are_new(state->relay, options_hash);
    bool has_work = state->has_parked_rows && !tend_parked(state->relay, relay_changes);
    for (int lane = 0; !state->relay.awaits_keeper() && lane < state->relay.lanes; ++lane)
        has_work |= LanePass(state->relay, lane).run();
    if (!relay.lanes_change && relay.wanted_lanes == relay.lanes)
        return !has_work;
    change_lanes(relay, state->relay);
    return false;
}

// The signal is sent under the lock, so the session still has that batch.
void end_stuck_clients()
{
    std::vector<StuckClient> ended;
    {
        const relay::RegistryLock lock;
        relay::for_each_slot(relay::WorkerKind::lane, MyDatabaseId, [&](relay::WorkerSlot &entry, int slot) {
            const SharedLane lane = shared_lane_at(slot);
            if (entry.client_pid == 0 || Clock::now() < overdue_at(lane))
                return;
            kill(entry.client_pid, SIGTERM);
            ended.push_back({entry.client_pid, entry.name + ("/" + std::to_string(entry.key.shard)),
                             (Clock::now() - lane.state.taken_at) / std::chrono::seconds(1)});
        });
    }
    for (const StuckClient &client : ended)
        pg::call([&] {
            ereport(WARNING,
                    errmsg("outbox_relay: terminating process %d, which has had a batch of relay %s for %lld s",
                           client.pid, client.lane.c_str(), client.seconds),
                    errdetail("Its transaction is rolled back, and another client can receive the events."),
                    errhint("If the client is only slow, lower its max_events, or raise outbox_relay.claim_timeout."));
        });
}

} // namespace outbox::consumer
