// The session of the relay that sends all webhooks of a database. An event is settled once it is fanned out. Each
// checkpoint stores the IDs or rows of the deliveries that are still pending together with the progress, so no endpoint
// holds back the lane.
#include "relay/lane/session.hpp"

#include "log/owned_event.hpp"
#include "log/read/standby_gate.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/handler/transform_runner.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook_store/deferred_table.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/webhook_store/delivery_table.hpp"
#include "relay/webhook_store/endpoint_table.hpp"
#include "relay/broker/senders.hpp"
#include "transport/remote/remote_http.hpp"
#include "worker/wait_set.hpp"
#include "worker/worker.hpp"

#include <sys/resource.h>

extern "C" {
#include "access/xlog.h"
}

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;
using transport::Clock;
using transport::remote::SenderError;

// Fan-out stays one round ahead of the requests, which spares fast endpoints the list. A slower round is stored.
constexpr std::size_t round_size = 256;
constexpr auto round_time = 40ms;
constexpr auto load_interval = 5ms;            // between loads from the table, and the most time that they take
constexpr auto busy_catch_up_interval = 200ms; // while new events wait in the log
constexpr auto change_interval = 50ms;
constexpr auto show_interval = 10ms; // a slow receiver wakes the lane for each response

struct ClientSettings {
    std::string proxy = pg::settings::webhook_proxy();
    std::string ca_file = pg::settings::webhook_ca_file;
    std::string networks = pg::settings::webhook_allowed_networks;
    bool operator==(const ClientSettings &) const = default;
};

// The sender raises its limit on open files to the hard limit, which it inherits.
std::size_t max_concurrent_requests()
{
    constexpr rlim_t descriptors_each = 5; // a lookup or two connection attempts, and two idle connections
    constexpr rlim_t other_descriptors = 32;
    rlimit limit{};
    getrlimit(RLIMIT_NOFILE, &limit);
    return std::clamp<rlim_t>((limit.rlim_max - other_descriptors) / descriptors_each, 64, 512);
}

class WebhookSession final : public Session {
  public:
    explicit WebhookSession(LaneContext &lane) : Session(lane)
    {
        checkpoint().replace_writer([this] { store(); });
        look_ahead(); // one tenant's bulk write must not delay the others
    }

  private:
    Claim make_claim(const log::EventView &event, Time now) const override;
    void start(bool unfinished) override;
    std::optional<SessionEnd> end_requested() override;
    void deliver() override;
    bool in_flight() const override { return scheduler_.in_flight() > 0; }
    Time next_delivery(const Now &now) const override;
    Time rate_limited_until() const override;
    void wait(const Now &before_checkpoint) override;
    void finish(std::optional<SessionEnd> end) override;
    // After other errors, changes that the scheduler has handed over may have been rolled back.
    bool can_finish(const std::exception &error) const override
    {
        return dynamic_cast<const Dismissed *>(&error) != nullptr ||
               dynamic_cast<const SenderError *>(&error) != nullptr;
    }
    void report(const SenderError &error);
    void await_responses(bool is_patient);
    void read_events_and_endpoints();
    void require_relay() const;
    bool may_fan_out() const
    {
        return claims_.unsettled() > 0 && !yielding() && scheduler_.unrecorded() < round_size &&
               !scheduler_.must_write();
    }
    void fan_out(const Now &now);
    void transform();
    Time next_catch_up() const;
    void catch_up();
    void keep_parked_events();
    Time store_deadline() const;
    void store(bool reload = false);

    log::StandbyGate standby_;
    ClientSettings settings_;
    std::size_t max_requests_ = max_concurrent_requests();
    transport::remote::RemoteHttp http_{sender_config("http"),
                                        {settings_.proxy, settings_.ca_file, settings_.networks, max_requests_},
                                        [this](const SenderError &error) { report(error); }};
    WaitSet wait_set_{http_.socket()};
    webhook::Scheduler scheduler_{http_, max_requests_, lane_.display.counts()};
    webhook::Router router_{scheduler_, lane_.config.log};
    std::size_t in_round_ = 0;
    Time round_began_{};
    Time stored_at_{};
    Time caught_up_at_{};
    Time shown_at_{};
    Time changes_checked_at_{};
};

void WebhookSession::start(bool /*unfinished*/)
{
    in_transaction("reading the webhooks", [&] { webhook::load_all_endpoints(router_); });
}

std::optional<SessionEnd> WebhookSession::end_requested()
{
    const auto end = Session::end_requested();
    return end || settings_ == ClientSettings() ? end : SessionEnd::reconfigured;
}

void WebhookSession::deliver()
{
    read_events_and_endpoints();
    const Now now = Now::read();
    if (standby_.poll())
        fan_out(now);
    if (!yielding())
        scheduler_.dispatch(now);
    http_.flush();
    scheduler_.take_responses(now);
    if (!yielding() && now.wall >= scheduler_.next_transform())
        transform();
    lane_.place.progress_recorded &= !scheduler_.has_changes();
    if (now.steady >= store_deadline())
        store();
}

Intake::Time WebhookSession::next_delivery(const Now &now) const
{
    if (scheduler_.is_busy())
        return now.steady;
    const WallTime latest = now.wall + 1h; // a change of a webhook wakes the worker
    return now.steady + (std::min(scheduler_.next_deadline(), latest) - now.wall);
}

Intake::Time WebhookSession::rate_limited_until() const
{
    Time latest{};
    for (const auto &[id, endpoint] : scheduler_.endpoints())
        latest = std::max(latest, endpoint.rate.next());
    return std::min(latest, Clock::now() + webhook::Scheduler::longest_unstored_wait);
}

void WebhookSession::wait(const Now & /*before_checkpoint*/)
{
    const Now now = Now::read();
    if (!yielding())
        scheduler_.dispatch(now);
    http_.flush();

    lane_.display.counts().in_flight = static_cast<std::int64_t>(scheduler_.in_flight());
    lane_.display.moved();
    if (scheduler_.in_flight() == 0 || now.steady >= shown_at_ + show_interval) {
        show({.publisher = {}, .awaits_standby = standby_.is_overdue(now.steady)});
        shown_at_ = now.steady;
    }
    const WallTime next_request = yielding() ? WallTime::max() : scheduler_.next_deadline();
    const Time timer = now.steady + (std::min<WallTime>(next_request, now.wall + 1s) - now.wall);
    const Time deadline = std::min({timer, store_deadline(), http_.next_deadline(), standby_.next_poll(now.steady)});
    wait_set_.wait(false,
                   !standby_.is_closed() && may_fan_out() ? 0 : sleep_time(deadline, claims_.unsettled() == 0, now),
                   lane_.display.awaits());
}

void WebhookSession::report(const SenderError &error)
{
    lane_.display.count_sender_failure(error.what());
    lane_.display.error(error.what(), error.hint());
}

// The endpoints are checked after the log, so that a webhook exists for the events of its own transaction.
void WebhookSession::read_events_and_endpoints()
{
    if (claims_.unsettled() == 0 && read())
        standby_.close(Clock::now());
    else if (Clock::now() < changes_checked_at_ + change_interval)
        return;
    bool changed = false;
    in_transaction("looking for changes", [&] {
        require_relay(); // first, because ALTER EXTENSION UPDATE locks the tables in this order
        changed = webhook::endpoints_changed();
    });
    if (changed)
        store(true);
    changes_checked_at_ = Clock::now();
}

// Dropping the last webhook drops the relay, and leaves no change for this worker to read. The endpoints in memory are
// then stale, and the tables may already belong to a new worker.
void WebhookSession::require_relay() const
{
    if (relay_version(lane_.identity.relay_id) == gone_relay_version)
        throw Gone("the last webhook was dropped");
}

Claim WebhookSession::make_claim(const log::EventView &event, Time now) const
{
    Claim claim = claim_of(event, PooledMessage({.type = std::string(event.event_type)}), now);
    claim.event = std::make_shared<log::OwnedEvent>(event);
    return claim;
}

void WebhookSession::fan_out(const Now &now)
{
    while (may_fan_out()) {
        const Seq seq = claims_.next_ready().value();
        lane_.place.uncommitted = true;
        in_round_ += router_.fan_out(*claims_[seq].event, now.wall);
        claims_.published(seq);
        ledger_.apply({transport::Outcome::Kind::confirmed, seq}, {&seq, 1}, now.wall);
    }
    if (in_round_ >= round_size) {
        in_round_ = 0;
        round_began_ = now.steady;
    }
}

// The results are flushed before their first request, or a crash could change what a receiver has already seen.
void WebhookSession::transform()
{
    const Now began = Now::read();
    const auto calls = scheduler_.begin_transforms(began.wall);
    if (calls.empty())
        return;
    lane_.display.moved(std::chrono::milliseconds(max_transform_timeout));
    // First, so that a result is never taken for that of a later definition.
    in_transaction("looking up transforms", [&] { scheduler_.note_transform_versions(webhook::transform_version); });
    TransformResults results = run_transforms(calls, TransformUse::requests);
    if (!scheduler_.end_transforms(std::move(results), began.wall, wall_now()))
        return;
    store();
    pg::call([] { XLogFlush(XactLastCommitEnd); });
}

// New events go first, or the endpoints that are behind would keep all others waiting.
Intake::Time WebhookSession::next_catch_up() const
{
    if (yielding() || scheduler_.catching_up() == 0)
        return Time::max();
    return is_behind() || claims_.unsettled() > 0 ? caught_up_at_ + busy_catch_up_interval : Time{};
}

void WebhookSession::catch_up()
{
    const Now now = Now::read();
    if (now.steady < next_catch_up())
        return;
    caught_up_at_ = now.steady;
    for (std::size_t left = scheduler_.catching_up();
         left > 0 && !scheduler_.must_write() && Clock::now() < now.steady + load_interval; --left) {
        const webhook::Endpoint &endpoint = scheduler_.next_to_catch_up();
        const int room = scheduler_.room(endpoint);
        bool has_more = true;
        if (room > 0 && endpoint.is_at_max_rows())
            webhook::scan_deferred(router_, endpoint, room, now.wall);
        else if (room > 0)
            has_more = webhook::load_deferred(router_, endpoint, room, now.wall);
        scheduler_.took_deferred(endpoint.config.id, has_more);
    }
}

// An event that was parked may have left the log, and the checkpoint deletes its row.
void WebhookSession::keep_parked_events()
{
    for (const log::EventId id : lane_.place.changes.removed())
        pg::change("INSERT INTO outbox.webhook_overflow SELECT * FROM outbox.overflow_of($1, $1)", {id.value});
}

// When to store earlier than the regular checkpoint.
Intake::Time WebhookSession::store_deadline() const
{
    if (scheduler_.must_write())
        return {};
    const Time load = std::max(stored_at_ + load_interval, scheduler_.wants_load() ? Time{} : next_catch_up());
    const bool holds_round = claims_.unsettled() > 0 && scheduler_.unrecorded() > 0;
    return holds_round ? std::min(load, std::max(round_began_, stored_at_) + round_time) : load;
}

void WebhookSession::store(bool reload)
{
    in_transaction("storing webhook deliveries", [&] {
        require_extension(lane_.identity);
        wait_for_parked(lane_.identity.relay_id); // outbox.drop_relay() holds this lock until it commits
        require_relay();
        webhook::write_changes(scheduler_);
        keep_parked_events();
        checkpoint().join_transaction();
        if (reload)
            webhook::load_changed_endpoints(router_);
        for (const Time until = Clock::now() + load_interval; scheduler_.wants_load() && Clock::now() < until;)
            webhook::load_deliveries(router_);
        catch_up();
    });
    checkpoint().committed();
    stored_at_ = Clock::now();
}

void WebhookSession::finish(std::optional<SessionEnd> end)
{
    if (end != SessionEnd::yielded)
        await_responses(end == SessionEnd::oversized);
    store();
}

// Waits briefly, so that a clean stop causes no duplicates. A lane that restarts for its memory waits for every
// response. Otherwise its successor would send the same large requests to a slow endpoint, and restart again.
void WebhookSession::await_responses(bool is_patient)
try {
    lane_.display.enter(stats::LaneState::stopping);
    const Time deadline = Clock::now() + std::chrono::milliseconds(pg::settings::stop_timeout);
    while (scheduler_.in_flight() > 0 && (Clock::now() < deadline || (is_patient && !stop_requested()))) {
        lane_.display.moved();
        lane_.display.show();
        wait_set_.wait(false, 10, Wait::confirms);
        attend_server();
        scheduler_.take_responses(Now::read());
        http_.flush();
    }
} catch (const SenderError &) {
    return; // no sender can be started, and the unanswered deliveries stay pending
}

} // namespace

SessionEnd run_webhook_session(LaneContext &lane)
{
    return WebhookSession(lane).run();
}

} // namespace outbox::relay
