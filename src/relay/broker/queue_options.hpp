// What outbox.declare_queue() declares: a queue bound to a relay's exchange, and with it one for the messages that its
// consumers reject or leave for too long. Plain C++.
//
//   NAME        bound to the relay's exchange; expired and rejected messages go to
//   NAME.dlx    a fanout exchange, and from there to
//   NAME.dlq    where they are kept for longer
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
// What the caller may not expect of such a queue. Requires options that declare_options() has accepted.
std::vector<QueueNotice> queue_notices(const std::string &queue, const RelayOptions &relay,
                                       const std::vector<Option> &options, OnUnroutable on_unroutable);

// The value for outbox.declared_queue.watched, with the same requirement. Null if the options only bind the queue.
const char *what_to_watch(const std::vector<Option> &options);

// The queues as a JSON object, each under its name with its exchange, binding keys and arguments.
std::string json_of(const transport::Declarations &declarations);

// For a dead-letter queue that version 1.0 declared without this argument. False: there was none to remove.
bool remove_delivery_limit(transport::Declarations &declarations);

} // namespace outbox::relay
