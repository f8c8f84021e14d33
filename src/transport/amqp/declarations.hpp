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

struct QueueDeclaration {
    std::string name;
    std::vector<std::pair<std::string, HeaderValue>> arguments; // in the broker's terms: x-message-ttl ...
    std::string exchange;
    std::vector<std::string> binding_keys; // to that exchange; none: it is not bound
};

struct Declarations {
    std::vector<ExchangeDeclaration> exchanges;
    std::vector<QueueDeclaration> queues;
};

// Declares them in their order, all durable, and binds the queues, within the target's connect_timeout. What is there
// already as it is described stays as it is. The target's own exchange is checked, or declared, first. Throws Error;
// where the broker refuses, with its reply_code().
void declare(const Target &target, const Endpoint &endpoint, const Declarations &declarations);

} // namespace outbox::transport
