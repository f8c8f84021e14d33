// Queues and exchanges that are declared on request, over a connection of its own.
#pragma once

#include "transport/error.hpp"
#include "transport/message.hpp"
#include "transport/amqp/target.hpp"

#include <string>
#include <utility>
#include <vector>

namespace outbox::transport {

struct ExchangeDeclaration {
    std::string name;
    std::string type;
};

using QueueArguments = std::vector<std::pair<std::string, HeaderValue>>; // in the broker's terms: x-message-ttl ...

struct QueueDeclaration {
    std::string name;
    QueueArguments arguments;
    std::vector<QueueArguments> alternatives; // an existing queue may have one of these instead
    std::string exchange;
    std::vector<std::string> binding_keys; // to that exchange; none: it is not bound
    bool is_only_bound = false;            // another program declares it
};

struct Declarations {
    std::vector<ExchangeDeclaration> exchanges;
    std::vector<QueueDeclaration> queues; // the last is the one that the others serve
};

// Declares them, all durable, and binds the queues, within the target's connect_timeout. What is there already as it is
// described stays as it is. The target's own exchange is checked, or declared, first. Throws Error. If the broker
// refuses a step, that is Refused, and what this call has created is deleted again, unless the last queue exists.
// Returns the declarations with the arguments that the queues have.
Declarations declare(const Target &target, const Endpoint &endpoint, Declarations declarations);

} // namespace outbox::transport
