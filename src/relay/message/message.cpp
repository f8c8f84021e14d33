#include "log/header_names.hpp"
#include "relay/message/message.hpp"

#include "relay/message/celery.hpp"
#include "relay/message/cloud_event.hpp"
#include "relay/message/envelope.hpp"
#include "relay/message/header_writer.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/message/relay_headers.hpp"
#include "relay/message/replayed.hpp"

#include <algorithm>
#include <charconv>
#include <chrono>
#include <optional>
#include <string_view>

namespace outbox::relay {

namespace {

using log::EventView;
using std::string_view;

// AMQP knows no time before 1970: 0, the property is not sent.
std::uint64_t timestamp_property(std::int64_t microseconds)
{
    return microseconds < 0 ? 0 : static_cast<std::uint64_t>(microseconds / 1'000'000);
}

std::int64_t floor_to_milliseconds(std::int64_t microseconds)
{
    return std::chrono::floor<std::chrono::milliseconds>(std::chrono::microseconds(microseconds)).count();
}

// RabbitMQ interprets these headers, and closes the channel or connection if their type is not what it expects.
void defuse(std::string &name, transport::HeaderValue &value)
{
    if (name == "CC" || name == "BCC") { // additional routing keys
        name.insert(0, "outbox-");
    } else if (name == "x-stream-filter-value") {
        std::array<char, 32> digits{};
        if (const auto *whole = std::get_if<std::int64_t>(&value))
            value = std::to_string(*whole);
        else if (const auto *real = std::get_if<double>(&value))
            value = std::string(digits.data(), std::to_chars(digits.begin(), digits.end(), *real).ptr);
        else if (const auto *truth = std::get_if<bool>(&value))
            value = std::string(*truth ? "true" : "false");
    }
}

void set_headers(Headers &headers, const EventView &event, const LogIdentity &log)
{
    headers.reserve(10);
    HeaderWriter writer(headers);
    writer.add("outbox-id", event.id.value);
    writer.add("outbox-epoch", log.epoch);
    writer.add("created-at", floor_to_milliseconds(event.created_at));
    const auto add = [&](string_view name, const std::optional<string_view> &value) {
        if (value && value->size() <= longest_copied_header)
            writer.add(name, *value);
    };
    add("entity-type", event.entity_type);
    add("entity-id", event.entity_id);
    add("workspace-id", event.workspace_id);
    add("project-id", event.project_id);
    add("initiator-id", event.initiator_id);
    add("initiator-type", event.initiator_type);
    add("schema-version", event.schema_version);
    if (event.ordering_key) {
        std::array<char, 20> digits{};
        const auto hash = static_cast<std::int64_t>(ordering_key_of(event).value());
        writer.add("outbox-key-hash",
                   string_view(digits.begin(), std::to_chars(digits.begin(), digits.end(), hash).ptr));
    }
    writer.finish();
    if (!event.headers)
        return;
    append_header_object(headers, *event.headers); // of other names: log/header_names.hpp
    std::erase_if(headers, [](const auto &header) {
        const auto *field = std::get_if<std::string>(&header.second);
        return field != nullptr && field->size() > longest_copied_header && log::is_for_one_tenant(header.first);
    });
    for (auto &[name, value] : headers)
        defuse(name, value);
}

// What the relay's options ask for. A value that AMQP or the broker does not take is left out: the event is worth more
// than its property.
void set_properties_on_request(transport::Message &message, const EventView &event, const RelayOptions &options)
{
    options.correlation_id.expand_into(message.correlation_id, event);
    if (message.correlation_id.size() > longest_copied_header)
        message.correlation_id = std::string();
    message.expiration.clear();
    message.priority.reset();
    if (!options.expiration.empty())
        if (const auto milliseconds = whole_number_of(options.expiration.expand(event), longest_expiration))
            message.expiration = std::to_string(*milliseconds);
    if (!options.priority.empty())
        if (const auto priority = whole_number_of(options.priority.expand(event), highest_priority))
            message.priority = static_cast<std::uint8_t>(*priority);
}

// Keeps the memory of the previous body if it fits. The limits of a lane count the size of a body, so its capacity must
// not be much larger. The spare eighth lets it take a slightly larger body next time.
void clear_body(std::string &body, std::size_t size)
{
    body.clear();
    if (body.capacity() >= size && body.capacity() <= size + size / 2 + 64)
        return;
    std::string().swap(body);
    body.reserve(size + std::min<std::size_t>(size / 8, 1024));
}

void set_body(transport::Message &message, const EventView &event, const RelayOptions &options, const LogIdentity &log)
{
    const auto source = [&] { return options.source.empty() ? "urn:uuid:" + log.id : options.source; };
    const bool is_bare = options.body == Body::payload || options.body == Body::cloudevents_binary;
    clear_body(message.body, event.payload.size() + (is_bare ? 0 : envelope_overhead));
    message.content_type = string_view("application/json");
    switch (options.body) {
    case Body::envelope:
        append_envelope(message.body, event);
        break;
    case Body::batch:
        append_envelope_with_headers(message.body, event);
        break;
    case Body::celery:
        make_celery_task(message, event, options);
        if (options.transform.function.empty())
            wrap_celery_argument(message.body, options);
        break;
    case Body::payload:
        message.body = event.payload;
        break;
    case Body::cloudevents:
        message.content_type = "application/cloudevents+json; charset=utf-8";
        append_cloud_event(message.body, event, source(), message.headers);
        break;
    case Body::cloudevents_binary:
        append_cloud_headers(message.headers, event, source());
        message.body = event.payload;
        break;
    }
}

} // namespace

void remake_message(transport::Message &message, const EventView &logged, const RelayOptions &options,
                    const LogIdentity &log)
{
    const EventView event = as_original(logged);
    options.routing_key.expand_into(message.routing_key, event);
    set_message_id(message.message_id, event);
    message.key = event.ordering_key ? event.ordering_key : event.entity_id;
    message.type = event.event_type;
    message.app_id = options.app_id;
    message.timestamp = timestamp_property(event.created_at);
    set_properties_on_request(message, event, options);
    if (options.body == Body::batch) // those of its parts are in their envelopes
        message.headers.clear();
    else
        set_headers(message.headers, event, log);
    set_body(message, event, options, log);
    if (!options.content_type.empty())
        message.content_type = options.content_type;
    apply_header_templates(message, event, options.header_templates);
}

void set_transformed_body(transport::Message &message, std::string result, const RelayOptions &options)
{
    message.body = std::move(result);
    if (options.body == Body::celery)
        wrap_celery_argument(message.body, options);
}

transport::Message make_batch(const std::vector<const transport::Message *> &parts, const LogIdentity &log)
{
    const transport::Message &first = *parts.front();
    transport::Message batch;
    batch.routing_key = first.routing_key;
    batch.message_id = first.message_id;
    batch.content_type = first.content_type;
    batch.app_id = first.app_id;
    batch.correlation_id = first.correlation_id;
    batch.expiration = first.expiration;
    batch.priority = first.priority;
    batch.timestamp = first.timestamp;
    if (std::all_of(parts.begin(), parts.end(), [&](const auto *part) { return part->type == first.type; }))
        batch.type = first.type;
    batch.headers = {{"outbox-epoch", log.epoch}, {"outbox-batch", static_cast<std::int64_t>(parts.size())}};
    batch.headers.insert(batch.headers.end(), first.headers.begin(), first.headers.end()); // templates, outbox-late

    std::size_t size = 2;
    for (const auto *part : parts)
        size += part->body.size() + 1;
    batch.body.reserve(size);
    for (const auto *part : parts) {
        batch.body += batch.body.empty() ? '[' : ',';
        batch.body += part->body;
    }
    batch.body += ']';
    return batch;
}

} // namespace outbox::relay
