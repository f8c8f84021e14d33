// What outbox.declare_queue() declares: a queue bound to a relay's exchange, and with it one for the messages that its
// consumers reject or leave for too long. Plain C++.
//
//   NAME        bound to the relay's exchange; expired and rejected messages go to
//   NAME.dlx    a fanout exchange, and from there to
//   NAME.dlq    where they are kept
#pragma once

#include "relay/message/options.hpp"
#include "transport/amqp/declarations.hpp"

#include <string>
#include <vector>

namespace outbox::relay {

// While a queue is missing, the broker confirms each message that another queue takes.
inline constexpr const char *how_to_change_a_queue =
    "Deleting a queue loses its messages, and those that are published until it exists again. To change its arguments "
    "without a loss, pause each relay that publishes to it, let it empty, delete it, declare it, and resume.";

// Throws OptionError.
transport::Declarations declare_options(const std::string &queue, const RelayOptions &relay,
                                        const std::vector<Option> &options);

struct QueueNotice {
    std::string message;
    std::string detail;
    std::string hint;
};
// What the caller may not expect of such a queue. Requires options that declare_options() has accepted, and the queues
// as the broker has them.
std::vector<QueueNotice> queue_notices(const std::string &queue, const RelayOptions &relay,
                                       const std::vector<Option> &options, const transport::Declarations &declared,
                                       OnUnroutable on_unroutable);

// Values for outbox.declared_queue.watched. "expiry" means a TTL that the options do not ask for.
struct Watched {
    const char *queue = nullptr;             // null if the options only bind it
    const char *dead_letter_queue = nullptr; // null if they declare none
};
// It has the same requirements.
Watched what_to_watch(const std::vector<Option> &options, const transport::Declarations &declared);

// The queues as a JSON object, each under its name with its exchange, binding keys and arguments.
std::string json_of(const transport::Declarations &declarations);

} // namespace outbox::relay
