// The Publisher for RabbitMQ. It adds policy to the wire client: timeouts, queue depth limits, and what the broker's
// replies mean for a message.
#pragma once

#include "relay/broker/blame.hpp"
#include "relay/flow/depth_gate.hpp"
#include "transport/amqp/amqp_publisher.hpp"

#include <set>

namespace outbox::relay {

class AmqpConnection final : public transport::Publisher {
  public:
    struct Limits {
        DepthLimits depths;
        std::chrono::milliseconds confirm_timeout{0};
        bool operator==(const Limits &) const = default;
    };
    // What earlier connections have found out.
    struct Suspects {
        Blame blame;
        std::set<std::string> routes; // denied by topic permissions
    };
    static constexpr const char *without_lease = "publishes without a lease: the broker's user may not declare queues";

    AmqpConnection(const transport::Target &target, const transport::Endpoint &endpoint, const Limits &limits,
                   Suspects &suspects);
    bool lacks_lease() const { return client_.lease() == transport::Lease::not_permitted; }

    std::string unfit_reason(const transport::Message &message) const override { return client_.unfit_reason(message); }
    bool suspects(const transport::Message &message, bool in_doubt) const override;
    bool fails_by_route(const std::string &route) const override;
    bool ready() override { return !gate_.closed() && client_.ready(); }
    void publish(const transport::Message &message, transport::Token token) override;
    void flush() override { client_.flush(); }
    void advance(const Sink &sink) override;
    void close(std::chrono::milliseconds limit) noexcept override;
    int socket() const override { return client_.socket(); }
    bool wants_write() const override { return client_.wants_write(); }
    const transport::Status &status() const override { return status_; }

  private:
    transport::Outcome interpret(const transport::AmqpOutcome &answer);
    void assign_blame(const transport::Error &error, const Sink &sink);
    void update_status();

    transport::AmqpPublisher client_;
    std::string exchange_;
    Limits limits_;
    DepthGate gate_{limits_.depths};
    Suspects &suspects_;
    transport::Status status_;
};

} // namespace outbox::relay
