// The worker of an inbox. It runs in a lane slot, so the keeper supervises it like a lane.
#include "inbox/processor.hpp"
#include "inbox/subscription.hpp"
#include "pg/encoding.hpp"
#include "pg/settings.hpp"
#include "relay/lane/lane_process.hpp"
#include "relay/store/relay_table.hpp"
#include "worker/crash_mark.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

extern "C" {
PGDLLEXPORT void outbox_inbox_main(Datum argument);
}

namespace outbox::inbox {

namespace {

using namespace std::chrono_literals;
using stats::LaneState;
using transport::Clock;

constexpr std::chrono::milliseconds error_delay = 1s;
// No commit announces a message, so an inbox that has yielded returns to look at its queue.
constexpr auto idle_rest = 2s;
constexpr auto failed_rest = 10s;

struct InboxConfig {
    InboxOptions options;
    relay::ParkingRules rules;
    std::optional<relay::RelayBroker> broker;
    bool operator==(const InboxConfig &) const = default;
};

relay::Relay find_inbox(const relay::LaneIdentity &identity)
{
    relay::require_extension(identity);
    const auto inbox = relay::load_relay(identity.relay_id, relay::LaneKind::inbox);
    if (!inbox || inbox->name != identity.relay_name || !inbox->at_home)
        throw relay::Gone("the inbox was dropped");
    return *inbox;
}

InboxConfig load_inbox_config(const relay::LaneIdentity &identity)
{
    if (find_inbox(identity).pause)
        throw relay::Dismissed("the inbox is paused");
    InboxConfig config;
    config.options = parse_inbox_options(relay::options_of("SELECT options FROM outbox.inbox WHERE inbox_id = $1::int",
                                                           std::to_string(identity.relay_id)));
    config.rules = relay::parking_rules(config.options.shared);
    config.broker = relay::load_broker(config.options.shared);
    if (config.broker) {
        relay::require_amqp(*config.broker->protocol, "an inbox");
        transport::Target &target = config.broker->target;
        target.exchange.clear();
        target.connection_name = "outbox_relay inbox " + pg::utf8(identity.relay_name);
    }
    return config;
}

std::uint16_t prefetch_of(const InboxConfig &config)
{
    // What has been prefetched when the inbox becomes full is parked too.
    constexpr std::size_t max_prefetch = 1000;
    return static_cast<std::uint16_t>(std::clamp<std::size_t>(config.rules.max_parked, 1, max_prefetch));
}

class InboxWorker {
  public:
    InboxWorker(int slot, const relay::LaneIdentity &identity) : slot_(slot), identity_(identity) {}
    relay::End run();

  private:
    void run_round();
    Clock::time_point next_work() const;
    void release_messages();
    void configure();
    Clock::time_point work();
    Clock::time_point work_or_report();
    void exchange();
    void process(bool may_handle);
    bool should_connect() const;
    bool can_process() const;
    void show_state();

    int slot_;
    const relay::LaneIdentity &identity_;
    relay::LaneDisplay display_{slot_, identity_};
    std::uint32_t changes_seen_ = 0;
    bool stale_ = true; // the configuration and the parked events must be read again
    bool yielding_ = false;
    bool yielded_ = false;
    InboxConfig config_;
    std::optional<InboxProcessor> processor_;
    std::optional<Subscription> subscription_;
};

relay::End InboxWorker::run()
{
    std::exception_ptr paused;
    try {
        while (!relay::stop_requested() && !yielded_ && !relay::exceeds_memory_limit(slot_, display_))
            run_round();
    } catch (const relay::Dismissed &) {
        paused = std::current_exception();
    }
    release_messages();
    if (paused)
        std::rethrow_exception(paused);
    if (!relay::stop_requested() && !yielded_)
        relay::log_memory_restart(display_);
    return yielded_ ? relay::End::yielded : relay::End::in_order;
}

void InboxWorker::run_round()
{
    relay::outlive_crashes();
    display_.moved(2 * std::chrono::milliseconds(config_.options.shared.handler.timeout));
    display_.show();
    yielding_ = worker::yield_requested();
    const Clock::time_point deadline = work_or_report();
    worker::report_next_work(next_work());
    yielded_ = yielding_ && !(subscription_ && (subscription_->connected() || subscription_->holds_messages()));
    if (yielded_)
        return;
    if (subscription_)
        subscription_->wait(deadline);
    else
        relay::wait_for_latch(deadline <= Clock::now() ? 0 : error_delay.count(), relay::Wait::retry);
}

Clock::time_point InboxWorker::next_work() const
{
    const auto now = Clock::now();
    if (!subscription_ || subscription_->failed() || processor_->full())
        return std::min(now + failed_rest, processor_ ? processor_->next_retry() : Clock::time_point::max());
    if (subscription_->is_busy() || processor_->catching_up())
        return now;
    return std::min(now + idle_rest, processor_->next_retry());
}

// Before the worker closes its connection. Returning a message to the queue uses up one of its deliveries, so that
// happens only once: messages that have been returned before are parked instead.
void InboxWorker::release_messages()
{
    if (!subscription_ || !subscription_->holds_redelivered())
        return;
    const auto deadline = Clock::now() + std::chrono::milliseconds(pg::settings::stop_timeout);
    std::string problem;
    try {
        changes_seen_ = relay::config_changes();
        relay::in_transaction("looking for the inbox", [&] { find_inbox(identity_); });
        while ((subscription_->holds_messages() || subscription_->consuming()) && Clock::now() < deadline) {
            subscription_->exchange(false);
            subscription_->holds_messages() ? process(false) : subscription_->wait(Clock::now() + 10ms);
        }
    } catch (const pg::Error &error) {
        problem = error.what();
    }
    if (!problem.empty())
        display_.error("received messages return to the queue: " + problem);
}

// A database error keeps the connection, because a queue may limit the number of redeliveries.
Clock::time_point InboxWorker::work_or_report()
{
    relay::Retry retry;
    try {
        return work();
    } catch (const pg::Error &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    } catch (const relay::OptionError &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    }
    display_.error(retry.problem, retry.hint);
    display_.enter(LaneState::backing_off, retry.problem);
    exchange();
    return Clock::now() + error_delay;
}

void InboxWorker::configure()
{
    stale_ |= relay::attend_server();
    relay::hear_of_changes();
    const std::uint32_t changes = relay::config_changes();
    stale_ |= std::exchange(changes_seen_, changes) != changes;
    if (!stale_)
        return;
    InboxConfig config;
    relay::in_transaction("reading the inbox's options", [&] { config = load_inbox_config(identity_); });
    if (config != config_ || (subscription_ && subscription_->failed() && !subscription_->holds_messages() &&
                              !subscription_->awaits_standby())) {
        release_messages();
        config_ = std::move(config);
        processor_.emplace(identity_, config_.options, config_.rules, display_, changes_seen_);
        subscription_.reset();
        if (config_.broker)
            subscription_.emplace(*config_.broker, config_.options.queue, prefetch_of(config_), display_);
    }
    processor_->reload();
    stale_ = changes_seen_ != changes;
}

void InboxWorker::exchange()
{
    if (subscription_)
        subscription_->exchange(!processor_->full() && !yielding_);
}

void InboxWorker::process(bool may_handle)
{
    if (processor_->idle())
        processor_->accept(subscription_->received());
    subscription_->acknowledge(processor_->process(may_handle));
    exchange();
}

// The messages are safer in the queue while the worker is about to leave, or has to get through parked events first.
bool InboxWorker::should_connect() const
{
    return subscription_->connect_due() && !yielding_ && !processor_->full() && !processor_->catching_up();
}

// New messages wait while a standby has not confirmed the last batch, unless the broker would take them back.
bool InboxWorker::can_process() const
{
    return subscription_->holds_messages() && (!subscription_->awaits_standby() || subscription_->overdue());
}

// A subscription that has failed shows its own state.
void InboxWorker::show_state()
{
    const bool is_active = can_process() || (yielding_ ? subscription_->is_busy() : !subscription_->connected());
    if (processor_->full())
        display_.enter(LaneState::holding, "too many events are parked (max_parked)");
    else if (subscription_->awaits_standby())
        display_.enter(LaneState::holding, stats::awaiting_standby);
    else if (processor_->catching_up())
        display_.enter(LaneState::relaying, "handling parked events before it takes more messages");
    else if (processor_->backs_off() && !subscription_->failed())
        display_.enter(LaneState::holding, std::string("the handler keeps failing: ") + display_.counts().last_error);
    else if (!subscription_->failed())
        display_.enter(is_active ? LaneState::relaying : LaneState::idle, subscription_->limitation());
}

// Returns when there is more to do.
Clock::time_point InboxWorker::work()
{
    configure();
    if (subscription_ && subscription_->overdue() && subscription_->holds_messages()) {
        process(false); // first, because it works without the handler
        return Clock::now();
    }
    processor_->maintain(subscription_ && can_process());
    if (!subscription_) {
        display_.enter(LaneState::unconfigured, "no broker is set: set outbox_relay.amqp_url or the option \"server\"");
        return processor_->next_deadline();
    }
    if (should_connect()) {
        processor_->check_handler();
        subscription_->connect();
    }
    exchange();
    if (can_process()) {
        if (display_.counts().state == LaneState::idle)
            display_.enter(LaneState::relaying);
        process(!subscription_->overdue());
    }
    show_state();
    return can_process() || should_connect() ? Clock::now() : processor_->next_deadline();
}

} // namespace

} // namespace outbox::inbox

void outbox_inbox_main(Datum argument)
{
    using namespace outbox;
    relay::run_lane_process(argument, "inbox", [](int slot, const relay::LaneIdentity &identity) {
        return inbox::InboxWorker(slot, identity).run();
    });
}
