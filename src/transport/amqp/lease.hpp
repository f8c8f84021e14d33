// The lease of a target: an exclusive queue, which the broker lets one connection hold at a time.
//
// It has several names. In a cluster with Khepri, RabbitMQ 4.2 and later keep the exclusive queues of a node that is
// down (rabbitmq-server, pull request 14573): nobody holds them, and nobody can take them. Such a name is passed over.
// Whoever takes the first of the others holds the lease, if nobody has one of those that are left.
#pragma once

#include "transport/error.hpp"

#include <array>
#include <cstdint>
#include <string>
#include <utility>

namespace outbox::transport {

enum class Lease : std::uint8_t {
    none, // not asked for
    held,
    not_permitted, // the user may not declare queues
};

// Enough for a cluster of five, of which two may be down.
inline std::array<std::string, 3> lease_queues(const std::string &lease)
{
    return {lease, lease + "-2", lease + "-3"};
}

// Another connection holds the target's lease.
class LeaseHeld : public Error {
  public:
    LeaseHeld(std::string queue, bool answers)
        : Error(Kind::leased, "another connection holds queue \"" + queue + "\""), queue_(std::move(queue)),
          answers_(answers)
    {
    }
    const std::string &queue() const { return queue_; }
    // The broker reaches the queue. If it does not, the node that the holder is connected to is down, or hangs.
    bool answers() const { return answers_; }

  private:
    std::string queue_;
    bool answers_;
};

} // namespace outbox::transport
