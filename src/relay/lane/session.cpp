#include "relay/lane/session.hpp"

#include "pg/settings.hpp"
#include "relay/lane/lane_process.hpp"
#include "relay/store/claim_board.hpp"
#include "worker/crash_mark.hpp"
#include "worker/registry.hpp"
#include "worker/server_log.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

using stats::LaneState;
using Flow = transport::Status::Flow;

namespace settings = pg::settings;

namespace {

constexpr std::size_t max_routes_shown = 3;

// The names are shortened, so that the cures fit into the 255 bytes of a lane's detail.
std::string describe_unroutable(const LaneConfig &config, const std::vector<std::string> &routes)
{
    constexpr std::size_t room = 70;
    std::string names;
    for (const std::string &name : routes)
        if (names.empty() || names.size() + name.size() < room)
            names.append(names.empty() ? "" : "\", \"").append(name, 0, room).append(name.size() > room ? "..." : "");
    return unroutable_advice(*config.protocol, !config.options.exchange.empty(), names);
}

constexpr std::chrono::seconds longest_wait{1}; // the server must be attended at least this often
constexpr std::chrono::seconds lasting_lock{1};
constexpr std::chrono::milliseconds share_interval{250}; // there can be a policy for each parked event
// A settled claim is kept until all before it are. This limits their span, in multiples of max_claims.
constexpr std::size_t span_limit = 4;

// A ledger that reports to the lane's statistics and the server log.
Ledger make_ledger(LaneContext &lane)
{
    return {lane.config, lane.place, lane.display.counts(),
            [&lane](const DeliveryProblem &problem) {
                const LogScope scope(
                    {.relay = lane.identity.relay_name, .lane = lane.identity.lane, .event_id = problem.event_id});
                lane.display.error(problem.message, problem.hint, problem.topic);
            },
            [&lane](const FailurePolicy &own, Fault fault) {
                return stats::other_lanes_fail(lane.identity.relay_id, lane.identity.lane, lane.config.lanes, own,
                                               fault);
            }};
}

} // namespace

Session::Session(LaneContext &lane)
    : lane_(lane), ledger_(make_ledger(lane)), reclaims_seen_(lane_entry(lane.slot).reclaim_requests)
{
}

Session::~Session()
{
    show_no_claims(lane_.slot);
    stats::LaneStats &shown = lane_.display.counts();
    shown.in_flight = shown.claimed = shown.oldest_claim = 0;
}

SessionEnd Session::run()
{
    std::optional<SessionEnd> end;
    std::exception_ptr failure;
    try {
        end = loop();
    } catch (const std::exception &error) {
        retries_.share_policies();
        if (!can_finish(error))
            throw;
        failure = std::current_exception(); // the server must not be called inside a catch block
    }
    finish(end);
    retries_.share_policies();
    if (!end)
        std::rethrow_exception(failure);
    lane_.place.reconfigured = end == SessionEnd::reconfigured;
    return *end;
}

SessionEnd Session::loop()
{
    if (!checkpoint_.write_parked())
        throw Busy(parked_are_locked);
    retries_.reload(std::exchange(lane_.place.reconfigured, false));
    start(log_.reader().rereading() || !ledger_.parking().empty());
    for (Time share_at{};;) {
        if (const auto end = end_requested())
            return *end;
        collect();
        if (parked_changed_ && checkpoint_.write_parked()) {
            retries_.reload(true);
            parked_changed_ = false;
        }
        deliver();
        const Now now = Now::read();
        retries_.expire(now);
        if (now.steady >= share_at) {
            retries_.share_policies();
            share_at = now.steady + share_interval;
        }
        checkpoint_.write_if_due(now.steady);
        if (log_.reader().at_limit() && claims_.unsettled() == 0 && lane_.place.recorded())
            throw Dismissed("everything up to the change of the number of lanes is settled");
        worker::report_next_work(next_work(now));
        if (yielding_ && !in_flight() && checkpoint_.write_all()) {
            if (worker::is_idle() && lane_.display.counts().state == stats::LaneState::relaying)
                lane_.display.enter(stats::LaneState::idle);
            worker::forbid_turn_before(rate_limited_until());
            return SessionEnd::yielded;
        }
        wait(now);
        yielding_ =
            worker::yield_requested() && !checkpoint_.locked_out(); // an unrecorded place would cause duplicates
    }
}

Intake::Time Session::next_work(const Now &now) const
{
    if (claims_.unsettled() > 0 || log_.has_unread() || parked_changed_)
        return now.steady;
    const Time probe = ledger_.parking().full() ? log_.next_deadline() : Time::max();
    return std::min({retries_.next_deadline(now), retries_.next_swap(), probe, next_delivery(now)});
}

std::optional<SessionEnd> Session::end_requested()
{
    const bool settings_read = attend_server();
    outlive_crashes();
    if (stop_requested())
        return SessionEnd::stopped;
    if (reclaims_seen_ != lane_entry(lane_.slot).reclaim_requests)
        return SessionEnd::reclaimed;
    if (exceeds_memory_limit(lane_.slot, lane_.display)) {
        log_memory_restart(lane_.display); // now, while its senders still count
        return SessionEnd::oversized;
    }
    const auto changes = config_changes();
    if ((settings_read || changes != lane_.changes_seen) &&
        load_config(lane_.identity, *lane_.destination) != lane_.config)
        return SessionEnd::reconfigured;
    parked_changed_ |= std::exchange(lane_.changes_seen, changes) != changes;
    return std::nullopt;
}

bool Session::read()
{
    const Now now = Now::read();
    if (!yielding_ && retries_.next_swap() <= now.steady && checkpoint_.write_parked())
        retries_.swap_entries();
    // Retries leave half of the claims to the log.
    const std::size_t free = static_cast<std::size_t>(settings::max_claims) - claims_.unsettled();
    const bool retries = room() > 0 && retries_.next_deadline(now) <= now.steady && checkpoint_.write_parked() &&
                         retries_.read(std::min(room(), (free + 1) / 2));
    const bool fresh = room() > 0 && log_.next_deadline() <= now.steady && may_read_log() &&
                       (!needs_table() || checkpoint_.write_parked()) && log_.read(room());
    return retries || fresh;
}

// Only outbox.parked can tell whether the key of a new event or probe has parked events.
bool Session::needs_table() const
{
    return ledger_.parking().has_rows_on_disk() || ledger_.parking().full();
}

bool Session::may_read_log() const
{
    return !checkpoint_.buffer_full() && !(needs_table() && checkpoint_.locked_out());
}

// How many events the next read may claim.
std::size_t Session::room() const
{
    if (yielding_)
        return 0;
    const auto max_claims = static_cast<std::size_t>(settings::max_claims);
    if (claims_.unsettled() >= max_claims || claims_.span() >= span_limit * max_claims ||
        claims_.bytes() >= settings::kilobytes(settings::max_claims_size))
        return 0;
    return std::min(max_claims - claims_.unsettled(), lane_.config.batch_size);
}

long Session::sleep_time(Time deadline, bool wants_events, const Now &now) const
{
    Time due = std::min(deadline, checkpoint_.next_deadline());
    if (wants_events && room() > 0)
        due = std::min(
            {due, checkpoint_.locked_out() ? Time::max() : std::min(retries_.next_deadline(now), retries_.next_swap()),
             may_read_log() ? log_.next_deadline() : Time::max()});
    due = std::clamp<Time>(due, now.steady, now.steady + longest_wait);
    return std::chrono::ceil<std::chrono::milliseconds>(due - now.steady).count();
}

// A call such as outbox.declare_queue() locks the parked events for a moment, and the lane learns of the release only
// at its next attempt. Reporting such a lock would blame a transaction that has already ended.
bool Session::is_lock_lasting()
{
    if (!checkpoint_.locked_out() && !retries_.locked_out()) {
        locked_out_since_.reset();
        return false;
    }
    const Time now = transport::Clock::now();
    locked_out_since_ = locked_out_since_.value_or(now);
    return now - *locked_out_since_ >= lasting_lock;
}

std::string Session::warnings(const DeliveryState &delivery, bool locked_out) const
{
    std::string text;
    const auto add = [&](const std::string &warning) { text.append(text.empty() ? "" : "; ").append(warning); };
    const Parking &parking = ledger_.parking();
    if (parking.full())
        add(std::to_string(parking.size()) + " events are parked (max_parked)");
    if (parking.circuits().any_open())
        add(ledger_.last_refusal().empty() ? "events keep failing, so the lane sends only probes"
                                           : ledger_.last_refusal());
    if (checkpoint_.disk_full())
        add("progress is not recorded because the disk is full");
    else if (locked_out)
        add(parked_are_locked);
    if (const auto routes = parking.held_routes(max_routes_shown); !routes.empty())
        add(describe_unroutable(lane_.config, routes));
    if (!delivery.publisher.detail.empty())
        add(delivery.publisher.detail);
    return text;
}

std::pair<LaneState, std::string> Session::describe(const DeliveryState &delivery, bool locked_out) const
{
    if (delivery.publisher.flow != Flow::open)
        return {delivery.publisher.flow == Flow::blocked ? LaneState::blocked : LaneState::waiting_for_queue,
                delivery.publisher.detail};
    if (delivery.awaits_standby)
        return {LaneState::holding, stats::awaiting_standby};
    if (ledger_.parking().full() || ledger_.parking().circuits().any_open())
        return {delivery.probing ? LaneState::probing : LaneState::holding, warnings(delivery, locked_out)};
    if (lane_.config.limit)
        return {LaneState::draining, "changing from " + std::to_string(lane_.config.lanes) + " to " +
                                         std::to_string(lane_.config.options.lanes) + " lanes"};
    if (delivery.reason == WaitReason::rate)
        return {LaneState::throttled, warnings(delivery, locked_out)};
    return {log_.caught_up() && claims_.unsettled() == 0 ? LaneState::idle : LaneState::relaying,
            warnings(delivery, locked_out)};
}

void Session::show(const DeliveryState &delivery)
{
    stats::LaneStats &counts = lane_.display.counts();
    counts.claimed = static_cast<std::int64_t>(claims_.unsettled());
    counts.oldest_claim = claims_.oldest() == nullptr ? 0 : timestamp_of(claims_.oldest()->claimed_at);
    lane_.display.publisher(delivery.publisher);
    const auto [state, detail] = describe(delivery, is_lock_lasting());
    lane_.display.enter(state, detail);
}

} // namespace outbox::relay
