// An inbox's connection to its queue, which is reopened after failures.
#pragma once

#include "base/backoff.hpp"
#include "relay/broker/broker_hosts.hpp"
#include "log/read/standby_gate.hpp"
#include "relay/lane/lane_display.hpp"
#include "transport/amqp/amqp_consumer.hpp"
#include "worker/wait_set.hpp"

namespace outbox::relay {

class Subscription {
  public:
    using Time = transport::Clock::time_point;

    Subscription(RelayBroker broker, std::string queue, LaneDisplay &display);

    bool connected() const { return consumer_.has_value(); }
    bool connect_due() const { return !connected() && transport::Clock::now() >= connect_at_; }
    // These two show a failure instead of throwing it, and leave the subscription disconnected.
    void connect();
    // Sends acknowledgements, and receives up to outbox_relay.batch_bytes.
    void exchange();

    // Received messages. The caller removes those that it takes.
    std::vector<transport::Incoming> &received() { return received_; }
    // Acknowledges committed messages, once a synchronous standby has the commit.
    void acknowledge(const std::vector<transport::Receipt> &receipts);
    bool awaits_standby() const { return !receipts_.empty(); }

    void wait(Time deadline);

  private:
    void guarded(const std::function<void()> &action);

    BrokerHosts hosts_;
    std::string queue_;
    LaneDisplay &display_;
    Backoff backoff_;
    Time connect_at_{};
    Time heartbeat_at_{};
    std::optional<transport::AmqpConsumer> consumer_;
    std::optional<WaitSet> wait_set_;
    std::vector<transport::Incoming> received_;
    bool buffer_full_ = false;
    std::vector<transport::Receipt> receipts_;
    log::StandbyGate standby_;
};

} // namespace outbox::relay
