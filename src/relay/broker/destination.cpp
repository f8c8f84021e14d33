// A broker as a destination: hosts, credentials, the module of its protocol, and RabbitMQ's lease.
//
// The lease is a queue that one connection at a time can hold. A physical copy of the server, or an old primary beside
// a promoted one, has the same log, relays and positions, so it waits and publishes nothing.
#include "base/backoff.hpp"
#include "relay/broker/amqp_connection.hpp"
#include "relay/broker/destination.hpp"
#include "relay/broker/broker_hosts.hpp"
#include "relay/broker/module_connection.hpp"
#include "relay/broker/senders.hpp"
#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "relay/message/transform.hpp"
#include "transport/amqp/lost_leases.hpp"
#include "transport/remote/remote_publisher.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;
using transport::Clock;

// A note, because a waiting lane may take turns.
constexpr const char *rival_seen = "first saw the lease held";

class BrokerDestination final : public Destination {
  public:
    explicit BrokerDestination(DeadLetterQueues &dead_letters) : dead_letters_(dead_letters) {}
    std::optional<unsigned> configure(const RelayOptions &options, const Sender &sender) override;
    std::string peer() const override { return hosts_.endpoint().host + ":" + std::to_string(hosts_.endpoint().port); }
    const Protocol &protocol() const override { return *hosts_.broker.protocol; }
    std::string prepare() override;
    std::unique_ptr<transport::Publisher> connect(const Warn &warn) override;
    void succeeded() override { hosts_.succeeded(); }
    Retry failed(const std::exception &error, LeaseAge lease_age) override;

  private:
    std::unique_ptr<transport::Publisher> connect_module(const Warn &warn);
    Retry await_lease(const transport::LeaseHeld &held, LeaseAge lease_age);

    DeadLetterQueues &dead_letters_;
    BrokerHosts hosts_;
    AmqpConnection::Limits limits_;
    unsigned version_ = 0;
    transport::Target prepared_; // with credentials
    LostLeases lost_leases_;
    Backoff lease_backoff_{100ms, 5s, static_cast<unsigned>(MyProcPid)};
    AmqpConnection::Suspects suspects_;
};

std::optional<unsigned> BrokerDestination::configure(const RelayOptions &options, const Sender &sender)
try {
    std::optional<RelayBroker> broker = load_broker(options);
    if (!broker)
        return std::nullopt;
    check_messages(*broker->protocol, options);
    const std::string lane = std::to_string(sender.lane);
    broker->target.connection_name = "outbox_relay " + sender.relay + "/" + lane;
    broker->target.watched_queues = options.watch_queues;
    if (sender.lane == 0) {
        broker->target.dead_letters = &dead_letters_;
        broker->target.declared_queues = sender.declared_queues;
    }
    if (options.lease)
        broker->target.lease = "outbox_relay.lease." + sender.log_id + "." + sender.relay + "." + lane;
    const int max_depth = options.max_depth.value_or(0);
    const AmqpConnection::Limits limits{
        .depths = {.max = static_cast<std::uint32_t>(max_depth),
                   .resume = static_cast<std::uint32_t>(options.resume_depth.value_or(max_depth / 2))},
        .confirm_timeout = std::chrono::milliseconds(options.confirm_timeout.value_or(pg::settings::confirm_timeout))};
    if (*broker == hosts_.broker && limits == limits_)
        return version_;
    hosts_.broker = std::move(*broker);
    limits_ = limits;
    return ++version_;
} catch (const transport::UrlError &error) {
    throw OptionError(error.what(), error.hint());
}

std::string BrokerDestination::prepare()
{
    if (const Protocol &protocol = *hosts_.broker.protocol; !protocol.is_amqp())
        return std::string(protocol.name) + "://" + hosts_.endpoint().text();
    prepared_ = hosts_.prepare();
    prepared_.lost_leases = lost_leases_.lost();
    return prepared_.url.redacted(hosts_.endpoint());
}

std::unique_ptr<transport::Publisher> BrokerDestination::connect(const Warn &warn)
{
    if (!hosts_.broker.protocol->is_amqp())
        return connect_module(warn);
    auto connection =
        std::make_unique<AmqpConnection>(std::exchange(prepared_, {}), hosts_.endpoint(), limits_, suspects_);
    lease_backoff_.reset();
    worker::notes::remove(rival_seen);
    lost_leases_.rest();
    if (connection->lacks_lease())
        warn(AmqpConnection::without_lease,
             "To prevent a copy of this server from also publishing, grant the broker user configure permission on "
             "outbox_relay\\.lease\\..*. Otherwise set the relay option \"lease\" to false.");
    return connection;
}

std::unique_ptr<transport::Publisher> BrokerDestination::connect_module(const Warn &warn)
{
    const transport::Target &target = hosts_.broker.target;
    const Protocol &protocol = *hosts_.broker.protocol;
    transport::ModuleTarget parameters{.endpoint = hosts_.endpoint(),
                                       .endpoints = target.url.endpoints,
                                       .tls = target.url.tls ? std::optional(target.tls) : std::nullopt,
                                       .user = target.url.user,
                                       .password = target.url.password,
                                       .options = hosts_.broker.protocol_options,
                                       .connect_timeout = target.connect_timeout,
                                       .confirm_timeout = limits_.confirm_timeout,
                                       .heartbeat = target.heartbeat,
                                       .max_message_size = target.max_message_size,
                                       .warn = warn};
    if (const CredentialsSource &source = hosts_.broker.credentials; source.is_set())
        parameters.read_credentials = [source, timeout = target.connect_timeout] {
            return read_credentials_text(source, Clock::now() + timeout);
        };
    auto client = std::make_unique<transport::remote::RemotePublisher>(sender_config(std::string(protocol.name)),
                                                                       std::move(parameters), stop_requested);
    return std::make_unique<ModuleConnection>(std::move(client), protocol, target.max_message_size, suspects_.blame);
}

Retry BrokerDestination::failed(const std::exception &error, LeaseAge lease_age)
{
    Retry retry{.problem = error.what(), .lacks_transform = dynamic_cast<const UnusableTransform *>(&error) != nullptr};
    const bool is_host_failure = dynamic_cast<const transport::Error *>(&error) != nullptr &&
                                 dynamic_cast<const transport::LeaseHeld *>(&error) == nullptr;
    if (const auto *held = dynamic_cast<const transport::LeaseHeld *>(&error))
        retry = await_lease(*held, lease_age);
    else if (const auto *invalid = dynamic_cast<const OptionError *>(&error))
        retry.hint = invalid->hint();
    else if (const auto *raised = dynamic_cast<const pg::Error *>(&error))
        retry.hint = raised->hint();
    else if (const auto *failed = dynamic_cast<const transport::remote::SenderError *>(&error))
        retry = {.problem = error.what(), .hint = failed->hint(), .sender_failed = true};
    // After any other failure, the holder could be a connection of our own.
    if (!retry.awaits_lease || retry.expected)
        worker::notes::remove(rival_seen);
    // A host's replies may be what has ended the sender, so that also moves on, but only after the backoff.
    if (is_host_failure && hosts_.next() && !retry.sender_failed)
        retry.delay = 0ms;
    if (retry.delay != 0ms)
        lost_leases_.rest();
    return retry;
}

// The broker does not name the holder. It drops a silent connection after two heartbeats, as does a client whose broker
// node is gone. A lease that was lost with a node is taken under another name.
Retry BrokerDestination::await_lease(const transport::LeaseHeld &held, LeaseAge lease_age)
{
    const Clock::duration patience = 3 * hosts_.broker.target.heartbeat;
    const bool ours = lease_age && *lease_age < patience;
    Retry retry{.problem = held.what(), .delay = 0ms, .awaits_lease = true, .expected = ours || !held.answers()};
    if (held.answers())
        lost_leases_.answered(held.queue());
    else if (lost_leases_.silent(held.queue(), ours ? 1s : patience, Clock::now()))
        return retry;

    retry.delay = lease_backoff_.next();
    if (ours) {
        retry.problem += ": the last one of this lane, which the broker has not given up yet";
    } else if (!held.answers()) {
        retry.problem += ", whose node of the broker does not answer";
    } else {
        retry.problem += ": another server, or a copy of this one, publishes for this relay";
        retry.hint = "Stop the server that should not publish, or give it a separate virtual host.";
        const Clock::time_point since = worker::notes::find_time(rival_seen).value_or(Clock::now());
        worker::notes::add_time(rival_seen, since);
        retry.has_rival = Clock::now() - since > patience + 10s;
    }
    return retry;
}

} // namespace

std::unique_ptr<Destination> make_destination(DeadLetterQueues &dead_letters)
{
    return std::make_unique<BrokerDestination>(dead_letters);
}

} // namespace outbox::relay
