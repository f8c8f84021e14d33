// A relay's options: one grammar, checked by outbox.alter_relay() and read by its lanes. Plain C++.
#pragma once

#include "relay/message/event_template.hpp"
#include "relay/message/filter.hpp"
#include "relay/message/header_templates.hpp"
#include "base/option_grammar.hpp"
#include "relay/message/policies.hpp"

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace outbox::relay {

enum class Body { envelope, payload, cloudevents, cloudevents_binary, batch, celery };
constexpr std::array<std::string_view, 6> body_names{"envelope",           "payload", "cloudevents",
                                                     "cloudevents-binary", "batch",   "celery"};

// The envelope is part of a larger JSON document.
inline bool embeds_envelope(Body body)
{
    return body == Body::batch || body == Body::celery;
}

// What a relay delivers to. outbox.create_webhook() creates the one relay of kind webhooks.
enum class RelayKind { broker, handler, webhooks, consumer };

// A SQL function that receives the events: a handler or a transform.
struct HandlerOptions {
    std::string function; // "": there is none
    std::string role;
    int timeout = 10'000; // milliseconds per call
    bool operator==(const HandlerOptions &) const = default;
};

// A transform blocks its lane, so it gets little time.
inline constexpr int default_transform_timeout = 200; // milliseconds
inline constexpr int max_transform_timeout = 5000;

inline constexpr int batch_linger = 5; // milliseconds, by default

struct RelayOptions {
    RelayKind kind = RelayKind::broker;
    HandlerOptions handler;
    HandlerOptions transform{.timeout = default_transform_timeout};
    std::string consumer; // the role that may call outbox.receive()
    std::string server;   // the foreign server that names the broker; "": outbox_relay.amqp_url does
    std::string exchange = "outbox";
    std::string exchange_type = "topic";
    bool declare = true; // declare the exchange if it does not exist
    bool lease = true;   // publish only while holding the lane's lease
    EventTemplate routing_key = EventTemplate::parse("{event_type}", "routing_key");
    EventTemplate correlation_id; // these three: empty, the property is not sent
    EventTemplate expiration;     // milliseconds
    EventTemplate priority;
    HeaderTemplates header_templates; // without Content-Type
    std::string content_type;         // "": that of the body
    Body body = Body::envelope;
    std::string source;                  // of CloudEvents, a URI reference; "": the log's UUID as a URN
    std::string app_id = "outbox_relay"; // "": not sent
    int batch_events = 50;               // these two: of the body "batch"
    int batch_body_size = 1024 * 1024;   // bytes
    std::optional<int> linger;           // milliseconds
    EventTemplate task;                  // of the body "celery"
    std::string task_keyword;            // "": the envelope is positional
    Filter filter;
    int lanes = 1;
    std::optional<int> max_rate; // events per second, of all lanes together
    std::vector<std::string> watch_queues;
    std::optional<int> max_depth;    // messages: while a watched queue holds more, nothing is published,
    std::optional<int> resume_depth; // until none holds more than this; by default half of it
    // These: instead of the setting of the same name.
    std::optional<int> max_in_flight;
    std::optional<int> batch_size;
    std::optional<int> confirm_timeout; // milliseconds
    std::optional<int> max_attempts;
    std::optional<int> max_parked;
    std::optional<int> max_retained;   // megabytes
    std::optional<int> unroutable_ttl; // seconds
    std::optional<Ordering> ordering;
    std::optional<OnUnroutable> on_unroutable;
    std::optional<OnDead> on_dead;

    bool operator==(const RelayOptions &) const = default;
};

inline bool is_standard_exchange_type(std::string_view type)
{
    return is_one_of(type, {"topic", "fanout", "direct", "headers"});
}

constexpr std::size_t max_watched_queues = 8;

// What RabbitMQ takes.
constexpr std::uint64_t highest_priority = 255;
constexpr std::uint64_t longest_expiration = 4'294'967'295; // milliseconds

// Throws OptionError for an unknown key, a value of the wrong type, or one that cannot work.
RelayOptions parse_options(const std::vector<Option> &options);

bool is_only_for_rabbitmq(std::string_view option);

// Parses "transform", "transform_timeout" or "role".
void set_transform_option(HandlerOptions &transform, const Option &option);

// Parses the options that inboxes and webhooks share with relays, one at a time.
void set_relay_option(RelayOptions &options, const Option &option);

} // namespace outbox::relay
