#include "relay/lane/broker_session.hpp"

#include "pg/settings.hpp"
#include "transport/error.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace settings = pg::settings;
using namespace std::chrono_literals;

namespace {

constexpr auto goodbye_limit = 200ms;
constexpr auto standby_shown_after = 1s;

} // namespace

Session::Session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher)
    : lane_(lane), dispatcher_(lane.config, ledger_, *publisher, lane.display.counts()),
      publisher_(std::move(publisher))
{
    lane_.display.lease(publisher_->status().holds_lease);
}

Session::~Session()
{
    lane_.display.lease(false);
}

SessionEnd Session::run()
{
    std::exception_ptr failure;
    try {
        const SessionEnd end = relay();
        if (end != SessionEnd::reclaimed)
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

SessionEnd Session::relay()
{
    if (feed_.start())
        dispatcher_.slow_start();
    for (bool skip_socket = false;;) {
        if (publisher_->status().flow != transport::Status::Flow::open || ledger_.parking().full())
            hear_of_changes();
        if (const auto end = feed_.end_requested())
            return *end;
        if (!skip_socket)
            dispatcher_.take_outcomes(wall_now());
        feed_.refresh();
        const WaitReason reason = publish();
        const Now now = Now::read();
        feed_.maintain(now);
        show(reason);
        const Time deadline = std::min(dispatcher_.next_deadline(reason), standby_.next_poll(now.steady));
        const bool woken =
            wait_set_.wait(publisher_->wants_write(), feed_.sleep_time(deadline, reason == WaitReason::events, now),
                           lane_.display.awaits());
        // A commit that wakes an idle lane goes out first. Never twice in a row, because of heartbeats.
        skip_socket = woken && dispatcher_.in_flight() == 0 && !skip_socket;
    }
}

// Reads at most one chunk from each source, so that the server and the broker are attended between chunks.
WaitReason Session::publish()
{
    const auto step = [this] { return standby_.poll() ? dispatcher_.step(Now::read()) : WaitReason::publisher; };
    WaitReason reason = step();
    if (reason == WaitReason::events) {
        if (feed_.read())
            standby_.close(Clock::now());
        reason = step();
    }
    publisher_->flush();
    return reason;
}

void Session::show(WaitReason reason)
{
    const Claims &claims = ledger_.claims();
    const transport::Status &status = publisher_->status();
    const auto standby = standby_.closed_since();
    stats::LaneStats &counts = lane_.display.counts();
    counts.in_flight = static_cast<std::int64_t>(dispatcher_.in_flight());

    // The keeper replaces a lane whose claims neither move nor have a reason to wait.
    const std::int64_t work = counts.published + lane_.outcomes();
    if (std::exchange(work_shown_, work) != work || claims.unsettled() == 0 || standby ||
        status.flow != transport::Status::Flow::open || dispatcher_.next_deadline(reason) != Time::max())
        lane_.display.moved();

    feed_.show({.publisher = status,
                .reason = reason,
                .probing = dispatcher_.probing(),
                .awaits_standby = standby && Clock::now() - *standby > standby_shown_after});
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
