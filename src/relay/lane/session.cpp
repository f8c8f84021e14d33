#include "relay/lane/session.hpp"

#include "pg/settings.hpp"
#include "relay/lane/lane_state.hpp"
#include "relay/store/claim_board.hpp"
#include "transport/error.hpp"
#include "worker/crash_mark.hpp"
#include "worker/registry.hpp"
#include "worker/server_log.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace settings = pg::settings;
using namespace std::chrono_literals;

namespace {

constexpr auto goodbye_limit = 200ms;
constexpr auto longest_wait = 1s; // the server must be attended at least this often
constexpr auto standby_shown_after = 1s;
// Over its memory limit, a lane relays for so long all the same: with a limit below what every lane needs, it would do
// nothing but end and start.
constexpr std::chrono::seconds least_life{5};
// A settled claim is kept until all before it are. This limits their span, in multiples of max_claims.
constexpr std::size_t span_limit = 4;

Ledger::Report report_to(LaneContext &lane)
{
    return [&lane](const DeliveryProblem &problem) {
        const LogScope scope(
            {.relay = lane.identity.relay_name, .lane = lane.identity.lane, .event_id = problem.event_id});
        lane.display.error(problem.message, problem.hint, problem.topic);
    };
}

} // namespace

Session::Session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher)
    : lane_(lane), ledger_(lane.config, lane.place, lane.display.counts(), report_to(lane)),
      dispatcher_(lane.config, ledger_, *publisher, lane.display.counts()), publisher_(std::move(publisher)),
      reclaims_seen_(lane_entry(lane.slot).reclaim_requests)
{
    lane_.display.lease(publisher_->status().holds_lease);
}

Session::~Session()
{
    show_no_claims(lane_.slot);
    lane_.display.lease(false);
    stats::LaneStats &shown = lane_.display.counts();
    shown.in_flight = shown.claimed = shown.oldest_claim = 0;
}

Session::End Session::run()
{
    std::exception_ptr failure;
    try {
        const End end = relay();
        if (end != End::reclaimed)
            finish();
        return end;
    } catch (const transport::Error &) {
        throw; // the connection is of no more use
    } catch (...) {
        failure = std::current_exception();
    }
    finish();
    std::rethrow_exception(failure);
}

Session::End Session::relay()
{
    if (!checkpoint_.write_parked())
        throw Busy(parked_are_locked);
    retries_.reload(false);
    if (log_.reader().rereading() || !ledger_.parking().empty())
        dispatcher_.slow_start();
    for (bool skip_socket = false;;) {
        if (const auto end = end_requested())
            return *end;
        if (!skip_socket)
            dispatcher_.take_outcomes(wall_now());
        if (parked_changed_ && checkpoint_.write_parked()) {
            retries_.reload(true);
            parked_changed_ = false;
        }
        const WaitReason reason = publish();
        const Now now = Now::read();
        retries_.expire(now);
        checkpoint_.write_if_due(now.steady);
        if (log_.reader().at_limit() && ledger_.claims().unsettled() == 0 && lane_.place.recorded())
            throw Dismissed("everything up to the change of the number of lanes is settled");
        show(reason);
        const Time until = std::clamp(next_deadline(reason, now), now.steady, now.steady + longest_wait);
        const bool woken = wait_set_.wait(publisher_->wants_write(),
                                          std::chrono::ceil<std::chrono::milliseconds>(until - now.steady).count(),
                                          lane_.display.awaits());
        // A commit that wakes an idle lane goes out first. Never twice in a row, because of heartbeats.
        skip_socket = woken && dispatcher_.in_flight() == 0 && !skip_socket;
    }
}

std::optional<Session::End> Session::end_requested()
{
    const bool settings_read = attend_server();
    outlive_crashes();
    if (stop_requested())
        return End::stopped;
    if (publisher_->status().flow != transport::Status::Flow::open || ledger_.parking().full())
        hear_of_changes();
    const WorkerSlot &slot = lane_entry(lane_.slot);
    if (reclaims_seen_ != slot.reclaim_requests)
        return End::reclaimed;
    const std::int64_t memory_limit = settings::worker_memory_limit * 1024L;
    if (memory_limit > 0 && lane_.display.counts().memory > memory_limit &&
        Clock::now() - slot.attached_at > least_life)
        return End::oversized;
    const auto changes = config_changes();
    if ((settings_read || changes != lane_.changes_seen) &&
        load_config(lane_.identity, *lane_.destination) != lane_.config)
        return End::reconfigured;
    parked_changed_ |= std::exchange(lane_.changes_seen, changes) != changes;
    return std::nullopt;
}

// Reads at most one chunk from each source, so that the server and the broker are attended between chunks.
WaitReason Session::publish()
{
    const auto step = [this] { return standby_.poll() ? dispatcher_.step(Now::read()) : WaitReason::publisher; };
    WaitReason reason = step();
    if (reason == WaitReason::events) {
        read();
        reason = step();
    }
    publisher_->flush();
    return reason;
}

void Session::read()
{
    const Now now = Now::read();
    if (room() > 0 && retries_.next_deadline(now) <= now.steady && checkpoint_.write_parked() && retries_.read(room()))
        standby_.close(now.steady);
    if (room() > 0 && log_.next_deadline() <= now.steady && !checkpoint_.buffer_full() && log_.read(room()))
        standby_.close(now.steady);
}

// How many events the next read may claim.
std::size_t Session::room() const
{
    const Claims &claims = ledger_.claims();
    const auto max_claims = static_cast<std::size_t>(settings::max_claims);
    if (claims.unsettled() >= max_claims || claims.span() >= span_limit * max_claims ||
        claims.bytes() >= settings::kilobytes(settings::max_claims_size))
        return 0;
    return std::min(max_claims - claims.unsettled(), lane_.config.batch_size);
}

// When something is due that neither the socket nor the latch announces.
Session::Time Session::next_deadline(WaitReason reason, const Now &now) const
{
    Time due = std::min(checkpoint_.next_deadline(), dispatcher_.next_deadline(reason));
    if (const auto since = standby_.closed_since())
        due = std::min(due, now.steady + (now.steady - *since) / 4);
    if (reason != WaitReason::events || room() == 0)
        return due;
    return std::min({due, checkpoint_.locked_out() ? Time::max() : retries_.next_deadline(now),
                     checkpoint_.buffer_full() ? Time::max() : log_.next_deadline()});
}

void Session::show(WaitReason reason)
{
    const Claims &claims = ledger_.claims();
    const transport::Status &status = publisher_->status();
    const auto standby = standby_.closed_since();
    stats::LaneStats &counts = lane_.display.counts();
    counts.in_flight = static_cast<std::int64_t>(dispatcher_.in_flight());
    counts.claimed = static_cast<std::int64_t>(claims.unsettled());
    counts.oldest_claim = claims.oldest() == nullptr ? 0 : timestamp_of(claims.oldest()->claimed_at);
    lane_.display.queues(status.depths);

    // The keeper replaces a lane whose claims neither move nor have a reason to wait.
    const std::int64_t work = counts.published + lane_.outcomes();
    if (std::exchange(work_shown_, work) != work || claims.unsettled() == 0 || standby ||
        status.flow != transport::Status::Flow::open || dispatcher_.next_deadline(reason) != Time::max())
        lane_.display.moved();

    const auto [state, detail] = describe({.config = lane_.config,
                                           .ledger = ledger_,
                                           .publisher = status,
                                           .reason = reason,
                                           .probing = dispatcher_.probing(),
                                           .caught_up = log_.caught_up(),
                                           .locked_out = checkpoint_.locked_out() || retries_.locked_out(),
                                           .awaits_standby = standby && Clock::now() - *standby > standby_shown_after});
    lane_.display.enter(state, detail);
}

// An orderly end: waits for the outcome of what is in flight, so that nothing of it is sent again. A broker that is
// slow is waited for as long as it goes on, unless the worker is asked to stop: then it has to be gone in time.
void Session::finish()
{
    lane_.display.enter(stats::LaneState::stopping);
    publisher_->flush();
    const std::chrono::milliseconds patience(settings::stop_timeout);
    Time deadline = Clock::now() + patience;
    while (dispatcher_.in_flight() > 0 && Clock::now() < deadline) {
        const auto left = std::chrono::duration_cast<std::chrono::milliseconds>(deadline - Clock::now());
        wait_set_.wait(publisher_->wants_write(), std::clamp<long>(left.count(), 1, 100), Wait::confirms);
        attend_server();
        const std::size_t before = dispatcher_.in_flight();
        dispatcher_.take_outcomes(wall_now());
        if (dispatcher_.in_flight() < before && !stop_requested()) {
            deadline = Clock::now() + patience;
            lane_.display.moved();
        }
        lane_.display.show();
    }
    publisher_->close(goodbye_limit);
}

} // namespace outbox::relay
