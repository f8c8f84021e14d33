// A lane: one worker's share of a relay. It owns its part of the log by a lock, and goes from connection to
// connection (session.hpp) with its place in the log:
//
//   no broker set: unconfigured -> connecting -> a session -> lost or refused: backing off -> connecting ...
//   somebody else holds its lease: waiting for lease -> connecting ...
//
// A broken broker costs nothing but time: no event is marked, no transaction is open while it waits.
#include "pg/guard.hpp"
#include "base/backoff.hpp"
#include "worker/registry.hpp"
#include "relay/lane/lane_process.hpp"
#include "relay/lane/session.hpp"
#include "relay/lane/shared_target.hpp"
#include "worker/commit_wakeup.hpp"
#include "worker/restore_mark.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

extern "C" {
PGDLLEXPORT void outbox_lane_main(Datum argument);
}

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;

constexpr auto first_backoff = 250ms;
constexpr auto longest_backoff = 30s;
constexpr long attend_interval = 1'000; // milliseconds

class Lane {
  public:
    Lane(int slot, LaneIdentity identity) : context_(slot, std::move(identity))
    {
        context_.place = load_place(context_.identity);
    }

    // Returns when the worker is asked to stop, has yielded, or has become too large. Throws Gone, Dismissed,
    // pg::Error.
    End run();

  private:
    class Judgement;
    SessionEnd run_session();
    SessionEnd connect_and_relay();
    void record_place();
    void back_off(const Retry &retry);
    void rest(Backoff::Duration duration, Clock::time_point next_turn);

    LaneContext context_;
    Backoff backoff_{first_backoff, longest_backoff, static_cast<unsigned>(MyProcPid)};
    bool connected_before_ = false;
    bool yielded_ = false;
    std::string problem_;       // of the last backoff
    std::string host_problems_; // of the hosts tried since then
};

// When a connection is over: had it come to be of use? A broker that lets one in, and throws it out over the first
// message, is to be tried less and less often.
class Lane::Judgement {
  public:
    explicit Judgement(Lane &lane) : lane_(lane), outcomes_(lane.context_.outcomes()) {}
    ~Judgement()
    {
        if (lane_.context_.outcomes() == outcomes_ && transport::Clock::now() - since_ < longest_backoff)
            return;
        lane_.backoff_.reset();
        own_slot().turn.failed_turns = 0;
        lane_.problem_.clear();
        lane_.host_problems_.clear();
        lane_.context_.destination->succeeded();
    }
    Judgement(const Judgement &) = delete;
    Judgement &operator=(const Judgement &) = delete;

  private:
    Lane &lane_;
    std::int64_t outcomes_;
    transport::Clock::time_point since_ = transport::Clock::now();
};

SessionEnd Lane::connect_and_relay()
{
    Destination &destination = *context_.destination;
    context_.display.moved();
    context_.display.enter(stats::LaneState::connecting,
                           destination.peer() + (problem_.empty() ? "" : ", after: " + problem_));
    {
        const ShownWait shown(Wait::connection);
        context_.display.broker(destination.prepare());
    }
    warn_of_shared_target(context_, context_.display.counts().broker);
    if (attend_server() || stop_requested())
        return SessionEnd::reconfigured; // or not at all
    auto publisher = [&] {
        const ShownWait shown(Wait::connection);
        return destination.connect(
            [&](const auto &message, const auto &hint) { context_.display.error(message, hint); });
    }();
    if (publisher->status().holds_lease)
        worker::note_own_lease();
    if (std::exchange(connected_before_, true))
        ++context_.display.counts().reconnects;
    const Judgement judgement(*this);
    return run_broker_session(context_, std::move(publisher));
}

SessionEnd Lane::run_session()
{
    if (const std::string &pull = context_.config.awaited_pull; !pull.empty()) {
        context_.display.enter(stats::LaneState::holding, "waiting until the pull " + pull + " has its lease");
        rest(longest_backoff, Clock::now() + longest_backoff);
        return SessionEnd::reconfigured;
    }
    if (context_.config.destination)
        return connect_and_relay();
    forget_target(context_);
    if (const RelayKind kind = context_.config.options.kind; kind != RelayKind::broker) {
        context_.display.broker({});
        const Judgement judgement(*this);
        return kind == RelayKind::webhooks ? run_webhook_session(context_) : run_handler_session(context_);
    }
    context_.display.enter(
        stats::LaneState::unconfigured,
        context_.config.awaits_exchange
            ? "it has no option \"exchange\", and waits while another database uses the exchange \"outbox\""
            : "no broker is set: outbox_relay.amqp_url is empty, or was refused (the server's log says why). "
              "If you need no broker, outbox.drop_relay() discards the pending events");
    rest(longest_backoff, Clock::time_point::max());
    return SessionEnd::reconfigured;
}

End Lane::run()
{
    bool oversized = false;
    while (!stop_requested() && !oversized && !yielded_) {
        // The texts are kept, and the catch blocks closed, before the server is called again.
        std::optional<Retry> retry;
        std::exception_ptr dismissed;
        try {
            attend_server();
            context_.changes_seen = config_changes(); // one that comes while the options are read counts as unseen
            context_.config = load_config(context_.identity, *context_.destination);
            if (context_.place.uncommitted)
                context_.place = load_place(context_.identity);
            const SessionEnd end = run_session();
            oversized = end == SessionEnd::oversized;
            yielded_ |= end == SessionEnd::yielded;
        } catch (const Gone &) {
            throw;
        } catch (const Dismissed &) {
            dismissed = std::current_exception();
        } catch (const Busy &error) {
            retry = {.problem = error.what(), .delay = first_backoff}; // nothing announces the end of that transaction
        } catch (const std::exception &error) {
            if (!worker::is_disk_full(error))
                retry = context_.destination->failed(error, context_.display.lease_age());
            else if (!worker::spend_disk_reserve(worker::DiskNeed::delivery))
                retry = {.problem = error.what()};
        }
        record_place();
        context_.display.show();
        if (dismissed)
            std::rethrow_exception(dismissed);
        if (retry)
            back_off(*retry);
    }
    return yielded_ ? End::yielded : End::in_order;
}

// A failure here costs repeats at worst: the place is kept in memory, and the next session records it.
void Lane::record_place()
{
    if (context_.place.recorded() || context_.place.uncommitted)
        return;
    std::string problem;
    try {
        record(context_.identity, context_.place, worker::DiskNeed::last_record);
    } catch (const pg::Error &error) {
        problem = error.what();
    }
    if (!problem.empty())
        context_.display.error("progress was not recorded: " + problem);
}

void Lane::back_off(const Retry &retry)
{
    if (!retry.expected)
        context_.display.error(retry.problem, retry.hint);
    if (retry.has_rival)
        worker::note_rival_for_lease();
    if (retry.sender_failed) // after the error, so that outbox.problems() takes it for the cause of the backoff
        context_.display.count_sender_failure(retry.problem);
    if (retry.delay == 0ms) {
        if (!retry.expected && host_problems_.find(retry.problem) == std::string::npos)
            host_problems_.append("; ").append(retry.problem);
        return;
    }
    problem_ = retry.problem + std::exchange(host_problems_, {});
    own_slot().lacks_transform = retry.lacks_transform;
    context_.display.enter(retry.awaits_lease ? stats::LaneState::waiting_for_lease : stats::LaneState::backing_off,
                           problem_);
    // A new process starts a new backoff, so the pause between turns has to grow as well.
    int &failed_turns = own_slot().turn.failed_turns;
    const auto between_turns = std::min(2s * (1 << std::min(failed_turns, 4)), longest_backoff);
    rest(retry.delay ? *retry.delay : backoff_.next(), Clock::now() + between_turns);
    failed_turns += yielded_ ? 1 : 0;
}

// Waits, unless something happens that is worth another try: new settings, a changed relay, a reclaim, a stop.
// If it yields instead, it is started again at `next_turn`.
void Lane::rest(Backoff::Duration duration, Clock::time_point next_turn)
{
    const auto until = Clock::now() + duration;
    const std::uint32_t reclaims = lane_entry(context_.slot).reclaim_requests;
    worker::ignore_commits();
    worker::report_next_work(next_turn);
    while (!stop_requested() && Clock::now() < until) {
        yielded_ = worker::yield_requested() && (context_.place.recorded() || context_.place.uncommitted);
        if (yielded_)
            return;
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(until - Clock::now());
        context_.display.moved();
        context_.display.show();
        wait_for_latch(std::min<long>(left.count(), attend_interval), Wait::retry);
        hear_of_changes();
        if (attend_server() || config_changes() != context_.changes_seen ||
            lane_entry(context_.slot).reclaim_requests != reclaims)
            return;
    }
}

} // namespace

} // namespace outbox::relay

void outbox_lane_main(Datum argument)
{
    using namespace outbox::relay;
    run_lane_process(argument, "relay",
                     [](int slot, const LaneIdentity &identity) { return Lane(slot, identity).run(); });
}
