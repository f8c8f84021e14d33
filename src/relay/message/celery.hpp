// The body `celery`: a task message of Celery's protocol 2. Plain C++.
#pragma once

#include "log/event.hpp"
#include "relay/message/options.hpp"
#include "transport/message.hpp"

namespace outbox::relay {

// Sets the task headers, and the envelope as the body. The message must already have the event's headers.
void make_celery_task(transport::Message &message, const log::EventView &event, const RelayOptions &options);

// Turns JSON into the body of a task that has it as its argument.
void wrap_celery_argument(std::string &body, const RelayOptions &options);

// Both throw OptionError.
EventTemplate parse_task(const Option &option);
std::string parse_task_keyword(const Option &option);

} // namespace outbox::relay
