#include "relay/message/relay_headers.hpp"

#include "log/header_names.hpp"
#include "relay/message/header_object.hpp"

namespace outbox::relay {

namespace {

void set_content_type(RelayOptions &options, const EventTemplate &value)
{
    if (!options.content_type.empty())
        throw OptionError("header \"Content-Type\" is set twice", "Remove one from the option \"header_templates\".");
    options.content_type = value.expand({});
    if (!value.constant() || options.content_type.size() > longest_copied_header)
        throw OptionError("invalid value for header \"Content-Type\"",
                          "Use up to 255 bytes without a field, such as application/json.");
}

void check_relay_header(const std::string &name, const EventTemplate &value)
{
    constexpr std::size_t longest_name = 128; // AMQP's limit
    if (name.size() > longest_name)
        throw OptionError("a header name in option \"header_templates\" is too long",
                          "The limit is " + std::to_string(longest_name) + " bytes.");
    // RabbitMQ closes the channel if CC or BCC is a string.
    if (log::is_own_header(name) || log::is_broker_header(name) || is_one_of(name, {"CC", "BCC"}))
        throw OptionError("header \"" + name + "\" is reserved", "Remove it from the option \"header_templates\".");
    if (name == "content_type")
        throw OptionError("header \"content_type\" would not set the content type", "Name it \"Content-Type\".");
    if (value.expand({}).size() > max_template_value)
        throw OptionError("value of header \"" + name + "\" is too long",
                          "The limit is " + std::to_string(max_template_value) + " bytes.");
}

} // namespace

void set_header_templates(RelayOptions &options, const Option &option)
{
    options.header_templates.clear(); // the options of the body "celery" are set twice
    options.content_type.clear();
    for (auto &[name, value] : parse_header_templates(option)) {
        if (lowercase(name) == "content-type") {
            set_content_type(options, value);
        } else {
            check_relay_header(name, value);
            options.header_templates.emplace_back(std::move(name), std::move(value));
        }
    }
}

void check_headers_suit_body(const RelayOptions &options)
{
    if (options.body == Body::celery && !options.content_type.empty())
        throw OptionError("header \"Content-Type\" does not apply to body \"celery\"",
                          "Remove it. Celery needs application/json to decode the task.");
    for (const auto &[name, value] : options.header_templates) {
        // Celery's own headers vary by version, but all are Python identifiers. A bad value can stop a worker.
        if (options.body == Body::celery && name.find('-') == std::string::npos)
            throw OptionError("header \"" + name + "\" does not apply to body \"celery\"",
                              "Use a name with a hyphen, such as \"x-" + name + "\". Celery interprets many others.");
        if (options.body == Body::batch && value.uses_placeholder())
            throw OptionError("field \"delivery_id\" does not apply to body \"batch\"",
                              "Read each event_id from the body. Only events with equal headers share a batch.");
    }
}

void apply_header_templates(transport::Message &message, const log::EventView &event, const HeaderTemplates &templates)
{
    for (const auto &header : templates) {
        // Consumers dispatch on these headers, so an event's own never stands in, not even for one that is left out.
        std::erase_if(message.headers, [&](const auto &present) { return present.first == header.first; });
        std::string value = header.second.expand(event, nullptr, message.message_id);
        if (!value.empty() && value.size() <= max_template_value)
            message.headers.emplace_back(header.first, std::move(value));
    }
}

} // namespace outbox::relay
