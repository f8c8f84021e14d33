// An inbox's connection to its queue, which is reopened after failures. A sender process holds it.
//
// A broker takes back a message that stays unacknowledged for too long, and a quorum queue deletes it after a number
// of such deliveries. So the inbox's own waiting must not cause redeliveries: it stops consuming, and stores the
// messages that it holds. They are kept through a lost connection too, and the next one waits until they are stored.
#pragma once

#include "base/backoff.hpp"
#include "relay/broker/broker_hosts.hpp"
#include "log/read/standby_gate.hpp"
#include "relay/lane/lane_display.hpp"
#include "transport/remote/remote_consumer.hpp"
#include "worker/wait_set.hpp"

namespace outbox::inbox {

class Subscription {
  public:
    using Time = transport::Clock::time_point;

    Subscription(relay::RelayBroker broker, std::string queue, std::uint16_t prefetch, relay::LaneDisplay &display);
    ~Subscription();
    Subscription(const Subscription &) = delete;
    Subscription &operator=(const Subscription &) = delete;

    bool connected() const { return consumer_.has_value(); }
    bool connect_due() const
    {
        return !connected() && held_ == 0 && !awaits_standby() && transport::Clock::now() >= connect_at_;
    }
    // These two show a failure instead of throwing it, and leave the subscription disconnected.
    void connect();
    // Sends acknowledgements, and receives up to outbox_relay.batch_bytes. Without `wants_more`, or when overdue(), it
    // stops consuming, and disconnects once all messages are acknowledged.
    void exchange(bool wants_more);

    // Received messages. The caller removes those that it takes.
    std::vector<transport::Incoming> &received() { return received_; }
    // Acknowledges committed messages, once a synchronous standby has the commit.
    void acknowledge(const std::vector<transport::Receipt> &receipts);
    bool awaits_standby() const { return standby_.is_closed(); }
    // Some received messages are not yet committed.
    bool holds_messages() const { return held_ > 0; }
    // Some of them have been returned to the queue before.
    bool holds_redelivered() const { return redelivered_ > 0; }
    // The broker may still send messages.
    bool consuming() const { return connected() && !consumer_->cancelled(); }
    // The held messages have waited so long that they must be stored without running the handler.
    bool overdue() const { return overdue_; }
    // It holds messages, or has stopped consuming with more to come.
    bool is_busy() const { return held_ > 0 || left_backlog_; }
    // The last connection, or attempt, ended with an error.
    bool failed() const { return failed_; }
    // What the last connection had to do without; empty: nothing.
    const char *limitation() const;

    void wait(Time deadline);

  private:
    relay::Retry retry_after(const transport::Error &error);
    void guarded(const std::function<void()> &action);
    void report_earlier_consumers(std::optional<std::uint32_t> count);
    void receive();
    void watch_held_messages();
    void disconnect();

    relay::BrokerHosts hosts_;
    std::string queue_;
    std::uint16_t prefetch_;
    relay::LaneDisplay &display_;
    relay::Backoff backoff_;
    Time connect_at_{};
    std::optional<transport::remote::RemoteConsumer> consumer_;
    std::optional<relay::WaitSet> wait_set_;
    std::vector<transport::Incoming> received_;
    bool buffer_full_ = false;
    std::vector<transport::Receipt> receipts_;
    log::StandbyGate standby_;
    std::size_t held_ = 0;
    std::size_t redelivered_ = 0;    // how many of them, from the oldest, it takes to include all redelivered ones
    std::optional<Time> held_since_; // all that the broker had sent before then is committed
    std::size_t committed_since_ = 0;
    bool overdue_ = false;
    bool left_backlog_ = false;
    bool stopping_ = false; // until the connection ends
    bool failed_ = false;
    std::optional<std::uint32_t> earlier_consumers_ = 0;
};

} // namespace outbox::inbox
