// Where messages go: a broker and an exchange, and how to reach them.
#pragma once

#include "base/dead_letter_queues.hpp"
#include "transport/amqp/amqp_url.hpp"
#include "transport/tls.hpp"

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <set>
#include <string>
#include <vector>

namespace outbox::transport {

struct Target {
    AmqpUrl url;
    Tls tls;
    std::string exchange; // "" is the broker's default exchange: never declared or checked
    std::string exchange_type = "topic";
    bool declare = true; // declare (durable) an exchange that the passive check did not find
    // Name of a queue that only one connection can hold: whoever publishes holds it. Empty: no lease.
    std::string lease;
    std::set<std::string> lost_leases;        // of its queues (lease.hpp): those to pass over
    std::vector<std::string> watched_queues;  // whose depth is asked for
    std::vector<std::string> declared_queues; // for these too, the depth of the dead-letter queue is asked for
    std::string connection_name;              // shown by the broker's management tools
    std::chrono::seconds heartbeat{10};
    std::chrono::milliseconds connect_timeout{3000};              // all of: resolve, connect, log in, declare
    std::size_t max_message_size = std::size_t{16} * 1024 * 1024; // body bytes
    // Where the connection records the depths of dead-letter queues; null: it does not ask for them.
    DeadLetterQueues *dead_letters = nullptr;
    bool operator==(const Target &) const = default;
};

} // namespace outbox::transport
