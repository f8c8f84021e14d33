// The session of one connection to a broker. Unless the connection is lost or the claims are given up, it ends by
// waiting for the last confirms.
#include "relay/lane/session.hpp"

#include "log/read/standby_gate.hpp"
#include "pg/settings.hpp"
#include "relay/flow/transform_stage.hpp"
#include "relay/handler/transform_runner.hpp"
#include "transport/error.hpp"
#include "worker/wait_set.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace settings = pg::settings;
using namespace std::chrono_literals;
using transport::Clock;

namespace {

constexpr auto goodbye_limit = 200ms;
constexpr auto longest_unread_confirm = 20ms; // the metrics count it as delay

class BrokerSession final : public Session {
  public:
    BrokerSession(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher)
        : Session(lane), dispatcher_(lane.config, ledger_, *publisher, lane.display.counts()),
          publisher_(std::move(publisher))
    {
        lane_.display.lease(publisher_->status().holds_lease);
    }
    ~BrokerSession() override { lane_.display.lease(false); }

  private:
    Claim make_claim(const log::EventView &event, Time now) const override
    {
        return dispatcher_.make_claim(event, now);
    }
    void add(Claim claim, WallTime now) override { dispatcher_.add(std::move(claim), now); }
    bool fails_by_route(const std::string &route) const override { return publisher_->fails_by_route(route); }
    void start(bool unfinished) override;
    std::optional<SessionEnd> end_requested() override;
    void collect() override;
    void deliver() override;
    bool in_flight() const override { return dispatcher_.in_flight() > 0; }
    Time rate_limited_until() const override { return dispatcher_.next_deadline(WaitReason::rate); }
    void wait(const Now &now) override;
    void finish(std::optional<SessionEnd> end) override;
    // After a transport error, the connection is of no more use.
    bool can_finish(const std::exception &error) const override
    {
        return !dynamic_cast<const transport::Error *>(&error);
    }
    bool may_transform() const { return reason_ == WaitReason::events && transforms_.has_work(); }
    void transform();
    Time outcomes_needed_at(Time now) const;

    Dispatcher dispatcher_;
    TransformStage transforms_{lane_.config, ledger_, dispatcher_, lane_.identity.relay_name};
    log::StandbyGate standby_;
    std::unique_ptr<transport::Publisher> publisher_; // destroyed before the messages it may refer to
    WaitSet wait_set_{publisher_->socket()};
    WaitReason reason_ = WaitReason::events;
    bool skip_socket_ = false;
    std::int64_t work_shown_ = 0;
};

void BrokerSession::start(bool unfinished)
{
    if (unfinished)
        dispatcher_.slow_start();
}

std::optional<SessionEnd> BrokerSession::end_requested()
{
    if (publisher_->status().flow != transport::Status::Flow::open || ledger_.parking().full())
        hear_of_changes();
    return Session::end_requested();
}

void BrokerSession::collect()
{
    if (!skip_socket_)
        dispatcher_.take_outcomes(wall_now());
}

// Reads at most one chunk from each source, so that the server and the broker are attended between chunks.
void BrokerSession::deliver()
{
    const auto step = [this] {
        return !yielding() && standby_.poll() ? dispatcher_.step(Now::read()) : WaitReason::publisher;
    };
    reason_ = step();
    if (reason_ == WaitReason::events) {
        publisher_->flush(); // the broker works while the log is read
        if (read())
            standby_.close(Clock::now());
        reason_ = step();
    }
    if (may_transform()) {
        publisher_->flush();
        transform();
        reason_ = step();
    }
    publisher_->flush();
}

void BrokerSession::transform()
{
    const RelayOptions &options = lane_.config.options;
    const auto calls =
        transforms_.next_calls(claims_.bytes() < settings::kilobytes(settings::max_claims_size), wall_now());
    if (calls.empty())
        return;
    lane_.display.moved(std::chrono::milliseconds(options.transform.timeout));
    TransformResults results = run_transforms(calls, transform_use(options));
    // That is no event's fault, so it must not use up attempts.
    if (const auto &failure = results.failure; failure && failure->kind == TransformFailure::Kind::unusable)
        throw UnusableTransform(*failure);
    transforms_.apply(std::move(results), wall_now());
}

// Waking up costs more than taking a confirm. So while events keep coming, the lane takes the confirms when it wakes
// for the next event. It does not if anything waits for them, such as the next event of a key.
Intake::Time BrokerSession::outcomes_needed_at(Time now) const
{
    const bool is_all_sent = reason_ == WaitReason::events && claims_.unsettled() == dispatcher_.in_flight() &&
                             !publisher_->wants_write() && !is_behind() && ledger_.parking().empty();
    if (dispatcher_.in_flight() == 0 || !is_all_sent || yielding())
        return Time::min();
    return std::min(next_read_expected_by(), now + longest_unread_confirm);
}

void BrokerSession::wait(const Now &now)
{
    const transport::Status &status = publisher_->status();
    stats::LaneStats &counts = lane_.display.counts();
    counts.in_flight = static_cast<std::int64_t>(dispatcher_.in_flight());

    // The keeper replaces a lane whose claims neither move nor have a reason to wait.
    const std::int64_t work = counts.published + lane_.outcomes();
    if (std::exchange(work_shown_, work) != work || claims_.unsettled() == 0 || standby_.is_closed() ||
        status.flow != transport::Status::Flow::open || dispatcher_.next_deadline(reason_) != Time::max())
        lane_.display.moved();

    show({.publisher = status,
          .reason = reason_,
          .probing = dispatcher_.probing(),
          .awaits_standby = standby_.is_overdue(Clock::now())});

    const Time deadline =
        may_transform() ? now.steady : std::min(dispatcher_.next_deadline(reason_), standby_.next_poll(now.steady));
    if (const Time needed_at = outcomes_needed_at(now.steady); needed_at > now.steady) {
        skip_socket_ = false;
        return wait_for_latch(sleep_time(std::min(deadline, needed_at), true, now), lane_.display.awaits());
    }
    const bool woken = wait_set_.wait(publisher_->wants_write(),
                                      sleep_time(deadline, reason_ == WaitReason::events, now), lane_.display.awaits());
    // A commit that wakes an idle lane goes out first. Never twice in a row, because of heartbeats.
    skip_socket_ = woken && dispatcher_.in_flight() == 0 && !skip_socket_;
}

// An orderly end: waits for the outcome of what is in flight, so that nothing of it is sent again. A broker that is
// slow is waited for as long as it goes on, unless the worker is asked to stop: then it has to be gone in time.
void BrokerSession::finish(std::optional<SessionEnd> end)
{
    if (end == SessionEnd::reclaimed)
        return;
    if (end == SessionEnd::yielded)
        return publisher_->close(goodbye_limit);
    lane_.display.enter(stats::LaneState::stopping);
    publisher_->withdraw_unsent();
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

} // namespace

SessionEnd run_broker_session(LaneContext &lane, std::unique_ptr<transport::Publisher> publisher)
{
    return BrokerSession(lane, std::move(publisher)).run();
}

} // namespace outbox::relay
