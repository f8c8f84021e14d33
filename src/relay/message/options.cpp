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

void set_handler_timeout(RelayOptions &options, const Option &option)
{
    options.handler.timeout = whole_number(option, "milliseconds", 1, 600'000);
}

void set_role(RelayOptions &options, const Option &option)
{
    options.handler.role = options.transform.role = option.text;
}

void set_transform(RelayOptions &options, const Option &option)
{
    set_transform_option(options.transform, option);
}

void set_server(RelayOptions &options, const Option &option)
{
    options.server = option.text;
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

void set_declare(RelayOptions &options, const Option &option)
{
    options.declare = truth(option);
}

void set_lease(RelayOptions &options, const Option &option)
{
    options.lease = truth(option);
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

void set_expiration(RelayOptions &options, const Option &option)
{
    options.expiration = number_template(option, "milliseconds", longest_expiration);
}

void set_priority(RelayOptions &options, const Option &option)
{
    options.priority = number_template(option, "", highest_priority);
}

void set_app_id(RelayOptions &options, const Option &option)
{
    check_length(option, option.text);
    options.app_id = option.text;
}

void set_body(RelayOptions &options, const Option &option)
{
    options.body = choice<Body>(option, body_names);
}

void set_task(RelayOptions &options, const Option &option)
{
    options.task = parse_task(option);
}

void set_task_keyword(RelayOptions &options, const Option &option)
{
    options.task_keyword = parse_task_keyword(option);
}

void set_event_types(RelayOptions &options, const Option &option)
{
    options.filter.event_types = PatternList(option.key, text_list(option));
}

void set_entities(RelayOptions &options, const Option &option)
{
    options.filter.entities = PatternList(option.key, text_list(option));
}

void set_initiator_types(RelayOptions &options, const Option &option)
{
    options.filter.initiator_types = PatternList(option.key, text_list(option));
}

// The ranges of these are those of the settings.
void set_max_in_flight(RelayOptions &options, const Option &option)
{
    options.max_in_flight = whole_number(option, "messages", 1, 65'535);
}

void set_batch_size(RelayOptions &options, const Option &option)
{
    options.batch_size = whole_number(option, "events", 1, 100'000);
}

void set_batch_events(RelayOptions &options, const Option &option)
{
    options.batch_events = whole_number(option, "events", 1, 10'000);
}

void set_batch_body_size(RelayOptions &options, const Option &option)
{
    options.batch_body_size = whole_number(option, "bytes", 1, 512 * 1024 * 1024);
}

void set_linger(RelayOptions &options, const Option &option)
{
    options.linger = whole_number(option, "milliseconds", 0, 60'000);
}

void set_confirm_timeout(RelayOptions &options, const Option &option)
{
    options.confirm_timeout = whole_number(option, "milliseconds", 1'000, INT_MAX);
}

void set_max_attempts(RelayOptions &options, const Option &option)
{
    options.max_attempts = whole_number(option, "attempts", 1, 1'000'000);
}

void set_max_parked(RelayOptions &options, const Option &option)
{
    options.max_parked = whole_number(option, "events", 1, 10'000'000);
}

void set_max_retained(RelayOptions &options, const Option &option)
{
    options.max_retained = whole_number(option, "megabytes", 1, 1'000'000'000);
}

void set_unroutable_ttl(RelayOptions &options, const Option &option)
{
    options.unroutable_ttl = whole_number(option, "seconds", 1, INT_MAX);
}

void set_ordering(RelayOptions &options, const Option &option)
{
    options.ordering = choice<Ordering>(option, ordering_names);
}

void set_on_unroutable(RelayOptions &options, const Option &option)
{
    options.on_unroutable = choice<OnUnroutable>(option, on_unroutable_names);
}

void set_on_dead(RelayOptions &options, const Option &option)
{
    options.on_dead = choice<OnDead>(option, on_dead_names);
}

void set_lanes(RelayOptions &options, const Option &option)
{
    options.lanes = whole_number(option, "lanes", 1, max_lanes);
}

void set_max_rate(RelayOptions &options, const Option &option)
{
    options.max_rate = whole_number(option, "events per second", 1, 1'000'000);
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

void set_max_depth(RelayOptions &options, const Option &option)
{
    options.max_depth = whole_number(option, "messages", 1, INT_MAX);
}

void set_resume_depth(RelayOptions &options, const Option &option)
{
    options.resume_depth = whole_number(option, "messages", 0, INT_MAX);
}

constexpr KnownOption<RelayOptions> known_options[] = {
    {"app_id", "string", set_app_id},
    {"batch_body_size", "number", set_batch_body_size},
    {"batch_events", "number", set_batch_events},
    {"batch_size", "number", set_batch_size},
    {"body", "string", set_body},
    {"confirm_timeout", "number", set_confirm_timeout},
    {"consumer", "string", set_consumer},
    {"correlation_id", "string", set_correlation_id},
    {"declare", "boolean", set_declare},
    {"entities", text_or_list, set_entities},
    {"event_types", text_or_list, set_event_types},
    {"exchange", "string", set_exchange},
    {"exchange_type", "string", set_exchange_type},
    {"expiration", "number or string", set_expiration},
    {"handler", "string", set_handler},
    {"handler_timeout", "number", set_handler_timeout},
    {"header_templates", "object", set_header_templates},
    {"initiator_types", text_or_list, set_initiator_types},
    {"lanes", "number", set_lanes},
    {"lease", "boolean", set_lease},
    {"linger", "number", set_linger},
    {"max_attempts", "number", set_max_attempts},
    {"max_depth", "number", set_max_depth},
    {"max_in_flight", "number", set_max_in_flight},
    {"max_parked", "number", set_max_parked},
    {"max_rate", "number", set_max_rate},
    {"max_retained", "number", set_max_retained},
    {"on_dead", "string", set_on_dead},
    {"on_unroutable", "string", set_on_unroutable},
    {"ordering", "string", set_ordering},
    {"priority", "number or string", set_priority},
    {"resume_depth", "number", set_resume_depth},
    {"role", "string", set_role},
    {"routing_key", "string", set_routing_key},
    {"server", "string", set_server},
    {"source", "string", set_source},
    {"task", "string", set_task},
    {"task_keyword", "string", set_task_keyword},
    {"transform", "string", set_transform},
    {"transform_timeout", "number", set_transform},
    {"unroutable_ttl", "number", set_unroutable_ttl},
    {"watch_queues", text_or_list, set_watch_queues},
};

void check_applicability(const Option &option, const RelayOptions &options)
{
    if (is_one_of(option.key, {"consumer", "entities", "event_types", "initiator_types", "lanes", "max_attempts",
                               "max_parked", "max_retained", "on_dead"}))
        return;
    if (!options.consumer.empty())
        throw OptionError("option \"" + option.key + "\" does not apply to a relay with a consumer",
                          "Omit the option, or set it to null.");
    const bool has_handler = options.kind == RelayKind::handler;
    if (!has_handler && is_one_of(option.key, {"role", "transform_timeout"}) && !options.transform.function.empty())
        return;
    if (option.key == "transform_timeout" && !has_handler)
        throw OptionError("option \"transform_timeout\" needs \"transform\"", "Omit the option, or set it to null.");
    if (is_one_of(option.key, {"batch_size", "max_rate"}) ||
        is_one_of(option.key, {"handler", "handler_timeout", "role"}) == has_handler)
        return;
    throw OptionError("option \"" + option.key + "\" does not apply to a relay " + (has_handler ? "with" : "without") +
                          " a handler",
                      "Omit the option, or set it to null.");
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
        check_applicability(option, parsed);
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
    if (parsed.body != Body::celery && !(parsed.task.empty() && parsed.task_keyword.empty()))
        throw OptionError("options \"task\" and \"task_keyword\" need body \"celery\"",
                          "Add \"body\": \"celery\", or set them to null.");
    check_headers_suit_body(parsed);
    if (parsed.max_depth && parsed.watch_queues.empty())
        throw OptionError("option \"max_depth\" needs \"watch_queues\"",
                          "List the queues to monitor in \"watch_queues\".");
    if (parsed.resume_depth && parsed.resume_depth >= parsed.max_depth)
        throw OptionError("option \"resume_depth\" must be below \"max_depth\"",
                          "Publishing pauses above max_depth and resumes at resume_depth.");
    return parsed;
}

} // namespace outbox::relay
