#include "relay/broker/queue_options.hpp"

#include "base/json_text.hpp"

#include <algorithm>
#include <array>
#include <climits>
#include <cstdint>
#include <optional>
#include <string_view>
#include <type_traits>
#include <variant>

namespace outbox::relay {

namespace {

constexpr std::size_t longest_name = 255 - std::string_view(".dlx").size(); // bytes

// The milliseconds that an existing queue and its dead-letter queue may have, although the call names no TTL.
constexpr std::int64_t old_message_ttl = 3'600'000;
constexpr std::int64_t old_dead_letter_ttl = old_message_ttl * 24 * 7;

constexpr const char *ttl_argument = "x-message-ttl";
constexpr const char *delivery_limit_argument = "x-delivery-limit";

constexpr std::array<std::string_view, 2> type_names{"quorum", "classic"};
constexpr std::array<std::string_view, 2> overflow_names{"reject-publish", "drop-head"};

struct QueueOptions {
    std::string type = "quorum";
    std::optional<std::vector<std::string>> binding_keys;
    std::optional<std::int64_t> message_ttl; // these three: 0, none
    std::optional<std::int64_t> dead_letter_ttl;
    int max_length = 0;
    std::string overflow = "reject-publish";
    bool dead_letters = true;
    std::optional<int> delivery_limit; // 0: none. By default the broker's, which existing queues have
    bool declare = true;
};

std::int64_t milliseconds(const Option &option)
{
    return large_number(option, "milliseconds", 0, longest_expiration);
}

void set_type(QueueOptions &options, const Option &option)
{
    options.type = type_names[choice<std::size_t>(option, type_names)];
}

void set_binding_keys(QueueOptions &options, const Option &option)
{
    options.binding_keys = text_list(option);
    for (const std::string &key : *options.binding_keys)
        check_length(option, key);
}

void set_message_ttl(QueueOptions &options, const Option &option)
{
    options.message_ttl = milliseconds(option);
}

void set_dead_letter_ttl(QueueOptions &options, const Option &option)
{
    options.dead_letter_ttl = milliseconds(option);
}

void set_max_length(QueueOptions &options, const Option &option)
{
    options.max_length = whole_number(option, "messages", 0, INT_MAX);
}

void set_overflow(QueueOptions &options, const Option &option)
{
    options.overflow = overflow_names[choice<std::size_t>(option, overflow_names)];
}

void set_dead_letters(QueueOptions &options, const Option &option)
{
    options.dead_letters = truth(option);
}

void set_delivery_limit(QueueOptions &options, const Option &option)
{
    options.delivery_limit = whole_number(option, "redeliveries", 0, INT_MAX);
}

void set_declare(QueueOptions &options, const Option &option)
{
    options.declare = truth(option);
}

constexpr KnownOption<QueueOptions> queue_options[] = {
    {"binding_keys", text_or_list, set_binding_keys},
    {"dead_letter_ttl", "number", set_dead_letter_ttl},
    {"dead_letters", "boolean", set_dead_letters},
    {"declare", "boolean", set_declare},
    {"delivery_limit", "number", set_delivery_limit},
    {"max_length", "number", set_max_length},
    {"message_ttl", "number", set_message_ttl},
    {"overflow", "string", set_overflow},
    {"type", "string", set_type},
};

bool has_argument(const transport::QueueDeclaration &queue, std::string_view name)
{
    return std::ranges::any_of(queue.arguments, [&](const auto &argument) { return argument.first == name; });
}

// A consistent-hash exchange reads a binding key as the queue's share of the routing keys.
std::vector<std::string> weight(const QueueOptions &options)
{
    std::vector<std::string> keys = options.binding_keys.value_or(std::vector<std::string>{"1"});
    for (const std::string &key : keys)
        if (key.find_first_not_of("+0123456789") != std::string::npos ||
            key.find_first_not_of("+0") == std::string::npos)
            throw OptionError(
                "binding key \"" + key + "\" is not a weight, which a consistent-hash exchange needs",
                "Omit \"binding_keys\" for equal shares, or pass a positive integer as a string, such as \"2\".");
    return keys;
}

// The default exchange routes to every queue by its name, and to none by a binding.
std::vector<std::string> binding_keys(const QueueOptions &options, const RelayOptions &relay)
{
    if (relay.exchange.empty() && options.binding_keys)
        throw OptionError("option \"binding_keys\" cannot be used with the default exchange",
                          "Omit the option. The default exchange routes by queue name.");
    if (relay.exchange.empty())
        return {};
    if (relay.exchange_type == "x-consistent-hash")
        return weight(options);
    if (relay.exchange_type == "direct" && !options.binding_keys)
        throw OptionError("option \"binding_keys\" is required because exchange \"" + relay.exchange +
                              "\" is a direct exchange",
                          "List each routing key. Direct exchanges do not support patterns.");
    return options.binding_keys.value_or(std::vector<std::string>{"#"});
}

// Whether the relay can publish a routing key that none of the binding keys matches.
bool is_selective(const std::vector<std::string> &keys, const RelayOptions &relay)
{
    const auto has = [&](const std::string &key) { return std::ranges::count(keys, key) > 0; };
    if (relay.exchange.empty())
        return !relay.routing_key.constant();
    if (relay.routing_key.constant() && has(relay.routing_key.text()))
        return false;
    return relay.exchange_type == "direct" || (relay.exchange_type == "topic" && !has("#"));
}

transport::QueueDeclaration only_bound(const std::string &queue, const RelayOptions &relay, const QueueOptions &parsed,
                                       const std::vector<Option> &options)
{
    if (relay.exchange.empty())
        throw OptionError("the default exchange needs no binding",
                          "Omit this call. The relay's \"routing_key\" names the queue.");
    for (const Option &option : options)
        if (!is_one_of(option.key, {"binding_keys", "declare"}))
            throw OptionError("option \"" + option.key + "\" cannot be used with \"declare\": false",
                              "Omit the option. The program that declares the queue sets its arguments.");
    return {
        .name = queue, .exchange = relay.exchange, .binding_keys = binding_keys(parsed, relay), .is_only_bound = true};
}

// RabbitMQ 4 gives up on a message after 20 requeues by default. -1 turns that off there, but means 0 in RabbitMQ 3.
void limit_deliveries(transport::QueueDeclaration &queue, int limit)
{
    queue.arguments.emplace_back(delivery_limit_argument, std::int64_t{limit > 0 ? limit : INT_MAX});
}

// A queue's arguments cannot be changed, so a repeated call must accept the defaults with which it once made the queue:
// a TTL, and the broker's delivery limit. Call this last, because the alternatives copy the other arguments.
void set_limits(transport::QueueDeclaration &queue, std::optional<std::int64_t> ttl, std::int64_t old_ttl,
                bool lifts_delivery_limit)
{
    if (ttl > 0)
        queue.arguments.emplace_back(ttl_argument, *ttl);
    const auto accept_old_ttl = [&] {
        if (!ttl)
            queue.alternatives.emplace_back(queue.arguments).emplace_back(ttl_argument, old_ttl);
    };
    accept_old_ttl();
    if (lifts_delivery_limit) {
        queue.alternatives.push_back(queue.arguments);
        limit_deliveries(queue, 0);
        accept_old_ttl();
    }
}

void append_json_value(std::string &json, const transport::HeaderValue &value)
{
    std::visit(
        [&json](const auto &content) {
            if constexpr (std::is_same_v<std::remove_cvref_t<decltype(content)>, std::string>)
                append_json_string(json, content);
            else
                json.append(std::to_string(content));
        },
        value);
}

} // namespace

transport::Declarations declare_options(const std::string &queue, const RelayOptions &relay,
                                        const std::vector<Option> &options)
{
    if (queue.empty() || queue.size() > longest_name)
        throw OptionError("invalid queue name \"" + queue + "\"",
                          "Use a name of 1 to " + std::to_string(longest_name) + " bytes.");
    QueueOptions parsed;
    set_options(queue_options, options, parsed);
    if (!parsed.declare)
        return {.exchanges = {}, .queues = {only_bound(queue, relay, parsed, options)}};
    if (parsed.delivery_limit && parsed.type != "quorum")
        throw OptionError("option \"delivery_limit\" needs a quorum queue",
                          "Omit the option. A classic queue has no such limit.");
    transport::QueueDeclaration main{.name = queue,
                                     .arguments = {{"x-queue-type", parsed.type}, {"x-overflow", parsed.overflow}},
                                     .exchange = relay.exchange,
                                     .binding_keys = binding_keys(parsed, relay)};
    if (parsed.max_length > 0)
        main.arguments.emplace_back("x-max-length", std::int64_t{parsed.max_length});
    if (parsed.delivery_limit)
        limit_deliveries(main, *parsed.delivery_limit);
    if (!parsed.dead_letters) {
        set_limits(main, parsed.message_ttl, old_message_ttl, parsed.type == "quorum" && !parsed.delivery_limit);
        return {.exchanges = {}, .queues = {std::move(main)}};
    }

    const std::string exchange = queue + ".dlx";
    transport::QueueDeclaration dead{.name = queue + ".dlq",
                                     .arguments = {{"x-queue-type", parsed.type}},
                                     .exchange = exchange,
                                     .binding_keys = {""}};
    set_limits(dead, parsed.dead_letter_ttl, old_dead_letter_ttl, parsed.type == "quorum");
    main.arguments.emplace_back("x-dead-letter-exchange", exchange);
    // The broker keeps a dead letter until the other queue has confirmed it; it can do so only in this case.
    if (parsed.type == "quorum" && parsed.overflow == "reject-publish")
        main.arguments.emplace_back("x-dead-letter-strategy", "at-least-once");
    set_limits(main, parsed.message_ttl, old_message_ttl, false);
    return {.exchanges = {{exchange, "fanout"}}, .queues = {std::move(dead), std::move(main)}};
}

std::vector<QueueNotice> queue_notices(const std::string &queue, const RelayOptions &relay,
                                       const std::vector<Option> &options, const transport::Declarations &declared,
                                       OnUnroutable on_unroutable)
{
    QueueOptions parsed;
    set_options(queue_options, options, parsed);
    std::vector<QueueNotice> notices;
    if (parsed.declare && parsed.type == "quorum" && !has_argument(declared.queues.front(), delivery_limit_argument))
        notices.push_back(
            {"queue \"" + queue + (parsed.dead_letters ? ".dlq" : "") + "\" exists without a delivery limit of its own",
             "RabbitMQ 4 deletes a message from it after 20 requeues.",
             "Set a high delivery-limit for that queue with a policy."});
    if (!parsed.declare)
        notices.push_back(
            {"the settings of queue \"" + queue + "\" are not checked",
             "If it is not durable, a restart of the broker deletes it with its messages and this binding. Its own TTL "
             "or length limit can drop messages too, and outbox.health() sees none of that.",
             "Declare it as durable, and repeat this call whenever it is created again."});
    if (parsed.declare && relay.body == Body::celery)
        notices.push_back(
            {"a Celery worker with the default settings cannot use queue \"" + queue + "\"",
             "It declares its queues itself, with other arguments, and exits when the broker refuses that.",
             "Give the queue no_declare=True in Celery's task_queues."});
    if (on_unroutable == OnUnroutable::park && is_selective(binding_keys(parsed, relay), relay))
        notices.push_back({"queue \"" + queue + "\" takes only some events",
                           "An event that no queue takes holds back the later events of its row. The queue also keeps "
                           "any earlier bindings.",
                           "Bind a queue for the other events, or exclude them with the relay option \"event_types\". "
                           "\"on_unroutable\" can discard every event without a queue."});
    if (!relay.filter.empty())
        notices.push_back(
            {"queue \"" + queue + "\" gets only the events that pass the relay's filter",
             "The relay does not publish the others, even if a binding key matches them.",
             "If the queue needs more, widen the filter with outbox.alter_relay(), or create another relay."});
    return notices;
}

Watched what_to_watch(const std::vector<Option> &options, const transport::Declarations &declared)
{
    QueueOptions parsed;
    set_options(queue_options, options, parsed);
    if (!parsed.declare)
        return {};
    const bool expires = !parsed.message_ttl && has_argument(declared.queues.back(), ttl_argument);
    if (!parsed.dead_letters)
        return {.queue = expires ? "expiry" : "nothing"};
    const bool dead_letters_expire = !parsed.dead_letter_ttl && has_argument(declared.queues.front(), ttl_argument);
    return {.queue = expires ? "expiry" : "dead letters",
            .dead_letter_queue = dead_letters_expire ? "expiry" : "nothing"};
}

std::string json_of(const transport::Declarations &declarations)
{
    std::string json;
    for (const transport::QueueDeclaration &queue : declarations.queues) {
        append_json_string(json.append(json.empty() ? "{" : ","), queue.name);
        append_json_string(json.append(":{\"exchange\":"), queue.exchange);
        json.append(",\"binding_keys\":[");
        for (const std::string &key : queue.binding_keys)
            append_json_string(json.append(&key == queue.binding_keys.data() ? "" : ","), key);
        json.append("],\"arguments\":{");
        for (const auto &argument : queue.arguments) {
            append_json_string(json.append(&argument == queue.arguments.data() ? "" : ","), argument.first);
            append_json_value(json.append(":"), argument.second);
        }
        json.append("}}");
    }
    return json.append("}");
}

} // namespace outbox::relay
