#include "relay/message/celery.hpp"

#include "log/header_names.hpp"
#include "relay/message/envelope.hpp"

namespace outbox::relay {

void make_celery_task(transport::Message &message, const log::EventView &event, const RelayOptions &options)
{
    // Celery and kombu interpret many header names, and a bad value can stop a worker. So custom headers travel as
    // JSON.
    std::erase_if(message.headers, [](const auto &header) {
        return !log::is_own_header(header.first) && header.first != "traceparent" && header.first != "tracestate";
    });
    if (event.headers)
        message.headers.emplace_back("outbox-headers", std::string(*event.headers));
    message.headers.emplace_back("lang", "py");
    message.headers.emplace_back("task", options.task.expand(event));
    message.headers.emplace_back("id", message.message_id);
    message.headers.emplace_back("root_id", message.message_id);
    if (message.correlation_id.empty())
        message.correlation_id = message.message_id;
    append_envelope(message.body, event);
}

void wrap_celery_argument(std::string &body, const RelayOptions &options)
{
    const bool positional = options.task_keyword.empty();
    body.insert(0, positional ? "[[" : "[[],{\"" + options.task_keyword + "\":");
    body += positional ? "],{},{}]" : "},{}]";
}

EventTemplate parse_task(const Option &option)
{
    check_length(option, option.text);
    EventTemplate task = EventTemplate::parse(option.text, option.key);
    if (task.uses_headers())
        throw OptionError("option \"task\" cannot use event headers",
                          "Use a field such as {event_type}, or dispatch inside the task.");
    if (task.expand({.event_type = "type"}).empty())
        throw OptionError("option \"task\" could expand to an empty name",
                          "Use the registered name of the task, such as app.tasks.on_event.");
    return task;
}

std::string parse_task_keyword(const Option &option)
{
    constexpr std::string_view allowed = "0123456789_abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    constexpr std::size_t digits = 10;
    const std::string &name = option.text;
    check_length(option, name);
    if (name.empty() || name.find_first_not_of(allowed) != std::string::npos || allowed.find(name.front()) < digits)
        throw OptionError("invalid value for option \"task_keyword\": \"" + name + "\"",
                          "Use the name of a parameter of the task, such as body.");
    return name;
}

} // namespace outbox::relay
