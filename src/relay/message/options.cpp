#include "relay/message/options.hpp"

#include "relay/message/celery.hpp"
#include "relay/message/cloud_event.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/message/relay_headers.hpp"

#include <climits>
#include <string_view>

namespace outbox::relay {

namespace {

void set_handler(RelayOptions &options, const Option &option)
{
    if (option.text.empty())
        throw OptionError("option \"handler\" must not be empty", "Use a function name such as app.on_event.");
    options.kind = RelayKind::handler;
    options.handler.function = option.text;
}

void set_consumer(RelayOptions &options, const Option &option)
{
    if (option.text.empty())
        throw OptionError("option \"consumer\" must not be empty",
                          "Name the role whose members may receive the events.");
    options.kind = RelayKind::consumer;
    options.consumer = option.text;
}

void set_transform(RelayOptions &options, const Option &option)
{
    set_transform_option(options.transform, option);
}

void set_exchange(RelayOptions &options, const Option &option)
{
    check_length(option, option.text);
    options.exchange = option.text;
}

void set_exchange_type(RelayOptions &options, const Option &option)
{
    check_length(option, option.text);
    if (option.text.empty())
        throw OptionError("option \"exchange_type\" must not be empty",
                          "Use topic, fanout, direct, headers, or a type provided by a broker plugin.");
    const std::string type = lowercase(std::string(trimmed(option.text)));
    options.exchange_type = is_standard_exchange_type(type) ? type : option.text;
}

void set_routing_key(RelayOptions &options, const Option &option)
{
    options.routing_key = EventTemplate::parse(option.text, option.key);
    check_length(option, options.routing_key.expand({}));
}

void set_source(RelayOptions &options, const Option &option)
{
    check_length(option, option.text);
    if (!is_uri_reference(option.text))
        throw OptionError("invalid value for option \"source\": \"" + option.text + "\"",
                          "Use a URI reference, such as https://example.com/orders or /orders.");
    options.source = option.text;
}

EventTemplate number_template(const Option &option, const std::string &unit, std::uint64_t highest)
{
    EventTemplate parsed = EventTemplate::parse(option.text, option.key);
    if (const auto number = parse_quantity(option.text, unit); number && std::cmp_less_equal(*number, highest))
        return EventTemplate::parse(std::to_string(*number), option.key);
    if (parsed.constant())
        throw OptionError("invalid value for option \"" + option.key + "\": " + option.text,
                          "Use a whole number" + (unit.empty() ? unit : " of " + unit) + " from 0 to " +
                              std::to_string(highest) + ", or a template such as {headers." + option.key + "}.");
    return parsed;
}

void set_correlation_id(RelayOptions &options, const Option &option)
{
    options.correlation_id = EventTemplate::parse(option.text, option.key);
    check_length(option, options.correlation_id.expand({}));
}

void set_app_id(RelayOptions &options, const Option &option)
{
    check_length(option, option.text);
    options.app_id = option.text;
}

void set_watch_queues(RelayOptions &options, const Option &option)
{
    options.watch_queues = text_list(option);
    if (options.watch_queues.size() > max_watched_queues)
        throw OptionError("option \"watch_queues\" names " + std::to_string(options.watch_queues.size()) + " queues",
                          "A relay watches " + std::to_string(max_watched_queues) + " at most.");
    for (const std::string &queue : options.watch_queues) {
        check_length(option, queue);
        if (queue.empty() || std::count(options.watch_queues.begin(), options.watch_queues.end(), queue) > 1)
            throw OptionError("invalid value for option \"watch_queues\": \"" + queue + "\"",
                              "Use distinct, nonempty queue names.");
    }
}

// The relays that take an option.
enum Takers : std::uint8_t {
    rabbitmq = 1,
    other_brokers = 2,
    handlers = 4,
    consumers = 8,
    brokers = rabbitmq | other_brokers,
    all = brokers | handlers | consumers,
};

// What an option requires of the others.
struct Need {
    bool (*is_met)(const RelayOptions &);
    const char *message;
    const char *hint = "Omit the option, or set it to null.";
};

constexpr Need needs_function{[](auto &in) { return in.kind == RelayKind::handler || !in.transform.function.empty(); },
                              "option \"role\" does not apply to a relay without a handler"};
constexpr Need needs_transform{[](auto &in) { return !in.transform.function.empty(); },
                               "option \"transform_timeout\" needs \"transform\""};
constexpr Need needs_celery{
    [](auto &in) { return in.body == Body::celery || (in.task.empty() && in.task_keyword.empty()); },
    "options \"task\" and \"task_keyword\" need body \"celery\"", "Add \"body\": \"celery\", or set them to null."};
constexpr Need needs_queues{[](auto &in) { return !in.watch_queues.empty(); },
                            "option \"max_depth\" needs \"watch_queues\"",
                            "List the queues to monitor in \"watch_queues\"."};
constexpr Need needs_higher_depth{[](auto &in) { return in.resume_depth < in.max_depth; },
                                  "option \"resume_depth\" must be below \"max_depth\"",
                                  "Publishing pauses above max_depth and resumes at resume_depth."};

struct RelayOption {
    std::string_view name;
    int takers;
    std::string_view json_types;
    void (*set)(RelayOptions &, const Option &);
    const Need *need = nullptr;
};

// In alphabetical order, as an error lists them. An option that overrides a setting has the range of that setting.
// test/docs/options_page.py compares these rows with docs/reference/options.md.
constexpr RelayOption known_options[] = {
    {"app_id", brokers, "string", set_app_id},
    {"batch_body_size", brokers, "number",
     [](auto &to, auto &from) { to.batch_body_size = whole_number(from, "bytes", 1, 512 * 1024 * 1024); }},
    {"batch_events", brokers, "number",
     [](auto &to, auto &from) { to.batch_events = whole_number(from, "events", 1, 10'000); }},
    {"batch_size", brokers | handlers, "number",
     [](auto &to, auto &from) { to.batch_size = whole_number(from, "events", 1, 100'000); }},
    {"body", brokers, "string", [](auto &to, auto &from) { to.body = choice<Body>(from, body_names); }},
    {"confirm_timeout", brokers, "number",
     [](auto &to, auto &from) { to.confirm_timeout = whole_number(from, "milliseconds", 1'000, INT_MAX); }},
    {"consumer", all, "string", set_consumer},
    {"correlation_id", brokers, "string", set_correlation_id},
    {"declare", rabbitmq, "boolean", [](auto &to, auto &from) { to.declare = truth(from); }},
    {"entities", all, text_or_list, set_filter<&Filter::entities>},
    {"event_types", all, text_or_list, set_filter<&Filter::event_types>},
    {"exchange", rabbitmq, "string", set_exchange},
    {"exchange_type", rabbitmq, "string", set_exchange_type},
    {"expiration", rabbitmq, "number or string",
     [](auto &to, auto &from) { to.expiration = number_template(from, "milliseconds", longest_expiration); }},
    {"handler", handlers, "string", set_handler},
    {"handler_timeout", handlers, "number",
     [](auto &to, auto &from) { to.handler.timeout = whole_number(from, "milliseconds", 1, 600'000); }},
    {"header_templates", brokers, "object", set_header_templates},
    {"initiator_types", all, text_or_list, set_filter<&Filter::initiator_types>},
    {"lanes", all, "number", [](auto &to, auto &from) { to.lanes = whole_number(from, "lanes", 1, max_lanes); }},
    {"lease", rabbitmq, "boolean", [](auto &to, auto &from) { to.lease = truth(from); }},
    {"linger", brokers, "number",
     [](auto &to, auto &from) { to.linger = whole_number(from, "milliseconds", 0, 60'000); }},
    {"max_attempts", all, "number",
     [](auto &to, auto &from) { to.max_attempts = whole_number(from, "attempts", 1, 1'000'000); }},
    {"max_depth", rabbitmq, "number",
     [](auto &to, auto &from) { to.max_depth = whole_number(from, "messages", 1, INT_MAX); }, &needs_queues},
    {"max_in_flight", brokers, "number",
     [](auto &to, auto &from) { to.max_in_flight = whole_number(from, "messages", 1, 65'535); }},
    {"max_parked", all, "number",
     [](auto &to, auto &from) { to.max_parked = whole_number(from, "events", 1, 10'000'000); }},
    {"max_rate", brokers | handlers, "number",
     [](auto &to, auto &from) { to.max_rate = whole_number(from, "events per second", 1, 1'000'000); }},
    {"max_retained", all, "number",
     [](auto &to, auto &from) { to.max_retained = whole_number(from, "megabytes", 1, 1'000'000'000); }},
    {"on_dead", all, "string", [](auto &to, auto &from) { to.on_dead = choice<OnDead>(from, on_dead_names); }},
    {"on_unroutable", brokers, "string",
     [](auto &to, auto &from) { to.on_unroutable = choice<OnUnroutable>(from, on_unroutable_names); }},
    {"ordering", brokers, "string", [](auto &to, auto &from) { to.ordering = choice<Ordering>(from, ordering_names); }},
    {"priority", rabbitmq, "number or string",
     [](auto &to, auto &from) { to.priority = number_template(from, "", highest_priority); }},
    {"resume_depth", rabbitmq, "number",
     [](auto &to, auto &from) { to.resume_depth = whole_number(from, "messages", 0, INT_MAX); }, &needs_higher_depth},
    {"role", brokers | handlers, "string",
     [](auto &to, auto &from) { to.handler.role = to.transform.role = from.text; }, &needs_function},
    {"routing_key", brokers, "string", set_routing_key},
    {"server", brokers, "string", [](auto &to, auto &from) { to.server = from.text; }},
    {"source", brokers, "string", set_source},
    {"task", brokers, "string", [](auto &to, auto &from) { to.task = parse_task(from); }, &needs_celery},
    {"task_keyword", brokers, "string", [](auto &to, auto &from) { to.task_keyword = parse_task_keyword(from); },
     &needs_celery},
    {"transform", brokers, "string", set_transform},
    {"transform_timeout", brokers, "number", set_transform, &needs_transform},
    {"unroutable_ttl", brokers, "number",
     [](auto &to, auto &from) { to.unroutable_ttl = whole_number(from, "seconds", 1, INT_MAX); }},
    {"watch_queues", rabbitmq, text_or_list, set_watch_queues},
};

// With the words that an error has for it.
std::pair<Takers, std::string> taker_of(const RelayOptions &options)
{
    if (!options.consumer.empty())
        return {consumers, "with a consumer"};
    if (options.kind == RelayKind::handler)
        return {handlers, "with a handler"};
    return {brokers, "without a handler"};
}

void check_applicability(const RelayOption &option, const RelayOptions &options)
{
    if (const auto [taker, words] = taker_of(options); (option.takers & taker) == 0)
        throw OptionError("option \"" + std::string(option.name) + "\" does not apply to a relay " + words,
                          "Omit the option, or set it to null.");
    if (option.need != nullptr && !option.need->is_met(options))
        throw OptionError(option.need->message, option.need->hint);
}

} // namespace

void set_transform_option(HandlerOptions &transform, const Option &option)
{
    if (option.key == "transform_timeout")
        transform.timeout = whole_number(option, "milliseconds", 1, max_transform_timeout);
    else if (option.key == "role")
        transform.role = option.text;
    else if ((transform.function = option.text).empty())
        throw OptionError("option \"transform\" must not be empty", "Use a function name such as app.shape.");
}

void set_relay_option(RelayOptions &options, const Option &option)
{
    set_options(known_options, {option}, options);
}

bool is_only_for_rabbitmq(std::string_view option)
{
    return std::ranges::any_of(known_options, [&](auto &row) { return row.name == option && row.takers == rabbitmq; });
}

RelayOptions parse_options(const std::vector<Option> &options)
{
    if (options.size() == 1 && options.front().key == "webhooks")
        return {.kind = RelayKind::webhooks};
    RelayOptions parsed;
    for (const Option &option : options)
        if (is_one_of(option.key, {"queue", "stream", "topic"}))
            throw OptionError("unknown option \"" + option.key + "\"",
                              "Use \"routing_key\" for a topic, stream, SQS queue or Celery queue.");
    set_options(known_options, options, parsed);
    for (const Option &option : options)
        check_applicability(*std::ranges::find(known_options, option.key, &RelayOption::name), parsed);
    if (!parsed.transform.function.empty() && parsed.body != Body::envelope && !embeds_envelope(parsed.body))
        throw OptionError("a transform replaces the envelope, which this \"body\" does not have",
                          "Use the body envelope, batch or celery.");
    if (parsed.body == Body::celery) {
        parsed.exchange.clear(); // Celery's default queue, unless the options say otherwise
        parsed.routing_key = EventTemplate::parse("celery", "routing_key");
        set_options(known_options, options, parsed);
    }
    if (parsed.body == Body::celery && parsed.task.empty())
        throw OptionError("body \"celery\" needs option \"task\"",
                          "Add the task's name, such as \"task\": \"app.tasks.on_event\".");
    check_headers_suit_body(parsed);
    return parsed;
}

} // namespace outbox::relay
