#include "relay/broker/protocols.hpp"

#include "transport/amqp/amqp_url.hpp"
#include "transport/fields.hpp"
#include "transport/sqs/queue_name.hpp"

#include <algorithm>
#include <climits>
#include <string_view>

namespace outbox::relay {

namespace {

constexpr const char *topic_name_rule = "a Kafka topic name of 1 to 249 letters, digits, dots, underscores or hyphens";

bool is_topic_name(std::string_view name)
{
    return !name.empty() && name.size() <= 249 && std::ranges::all_of(name, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '.' || c == '_' ||
               c == '-';
    });
}

// The server options of protocol sqs, which has a region instead of hosts.

bool has_only(std::string_view text, std::string_view characters)
{
    return !text.empty() && text.find_first_not_of(characters) == std::string_view::npos;
}

// The value is not quoted, because a URL may hold a password.
[[noreturn]] void refuse_endpoint()
{
    throw OptionError(
        "invalid value for option \"endpoint\"",
        "Use https://host, with an optional port and AWS account, such as "
        "https://sqs.eu-west-1.amazonaws.com/123456789012. The relay option \"routing_key\" names the queue.");
}

std::string default_endpoint(const std::string &region)
{
    // The partitions of AWS, by how the names of their regions begin.
    constexpr std::pair<const char *, const char *> domains[] = {
        {"cn-", "amazonaws.com.cn"}, {"eusc-", "amazonaws.eu"},     {"eu-isoe-", "cloud.adc-e.uk"},
        {"us-iso-", "c2s.ic.gov"},   {"us-isob-", "sc2s.sgov.gov"}, {"us-isof-", "csp.hci.ic.gov"}};
    for (const auto &[start, domain] : domains)
        if (region.starts_with(start))
            return "https://sqs." + region + "." + domain;
    return "https://sqs." + region + ".amazonaws.com";
}

// All throw OptionError.
std::string parse_region(const Option &option)
{
    if (!has_only(option.text, "abcdefghijklmnopqrstuvwxyz0123456789-") || option.text.size() > 63)
        throw OptionError("invalid value for option \"region\": \"" + option.text + "\"",
                          "Use the code of an AWS region, such as eu-west-1.");
    return option.text;
}

// Checks the option "endpoint", or derives it from "region". Moves an AWS account in its path to "account".
transport::Endpoint locate_sqs(ProtocolOptions &options)
try {
    const auto region = options.find("region");
    if (region == options.end())
        throw OptionError("option \"region\" is required",
                          "Specify the queues' region, for example region 'eu-west-1'.");
    std::string &url = options.try_emplace("endpoint", default_endpoint(region->second)).first->second;
    const bool tls = url.starts_with("https://");
    if (!tls && !url.starts_with("http://"))
        refuse_endpoint();
    if (!tls && options.contains("tls_ca_file"))
        throw OptionError("option \"tls_ca_file\" requires TLS", "Use an endpoint that starts with https://.");
    if (url.ends_with('/'))
        url.pop_back();

    const std::size_t host = std::min(url.size(), url.find(':') + std::string_view("://").size());
    if (const std::size_t path = url.find('/', host); path != std::string::npos) {
        if (!has_only(options["account"] = url.substr(path + 1), "0123456789"))
            refuse_endpoint();
        url.resize(path);
    }
    if (!has_only(lowercase(url.substr(host)), "abcdefghijklmnopqrstuvwxyz0123456789-_.:[]"))
        refuse_endpoint();
    return transport::parse_endpoints(url.substr(host), tls ? 443 : 80).at(0);
} catch (const transport::UrlError &) {
    refuse_endpoint();
}

void check_sqs(const RelayOptions &options)
{
    // A batch has the ID of its first event. Sent again with more events, it would be dropped as a duplicate.
    if (options.body == Body::batch)
        throw OptionError("body \"batch\" does not apply to protocol sqs",
                          "Use another body. The relay sends up to ten messages per request automatically.");
    if (options.body == Body::cloudevents_binary)
        throw OptionError("body \"cloudevents-binary\" does not apply to protocol sqs",
                          "Use \"cloudevents\". A message of SQS has only ten attributes.");
    if (options.on_unroutable == OnUnroutable::discard)
        throw OptionError(
            R"(on_unroutable "discard" does not apply to protocol sqs)",
            "Use a filter. SQS can report a denied queue as missing, so a wrong policy would lose events.");
    if (options.routing_key == RelayOptions().routing_key) // an event type usually has a dot
        throw OptionError("protocol sqs needs the option \"routing_key\"",
                          R"(Name the queue, such as "events.fifo" or "app-{entity_type}".)");
    std::string name = options.routing_key.constant() ? "" : "x"; // the placeholders expand to nothing here
    name += options.routing_key.expand({});
    if (!transport::sqs::is_queue_name(name))
        throw OptionError("invalid value for option \"routing_key\"",
                          std::string("Use ") + transport::sqs::queue_name_rule + ".");
}

template <const auto &Names>
std::string one_of(const Option &option)
{
    return std::string(Names[choice_of(option, std::data(Names), std::size(Names))]);
}

std::string short_text(const Option &option)
{
    check_length(option, option.text);
    return option.text;
}

std::string number(const Option &option, std::string_view unit, int lowest, int highest)
{
    return std::to_string(whole_number(option, unit, lowest, highest));
}

constexpr ProtocolOption amqp_options[] = {{"vhost", short_text}};

constexpr std::string_view address_families[] = {"any", "v4", "v6"};
constexpr std::string_view compression_types[] = {"none", "gzip", "snappy", "lz4", "zstd"};
constexpr std::string_view sasl_mechanisms[] = {"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"};

// The allowed properties of librdkafka. Others could run code, or weaken the guarantees.
constexpr ProtocolOption kafka_options[] = {
    {"batch_size", [](const Option &given) { return number(given, "bytes", 1, INT_MAX); }},
    {"broker_address_family", one_of<address_families>},
    {"client_id", short_text},
    {"compression_type", one_of<compression_types>},
    {"connections_max_idle_ms", [](const Option &given) { return number(given, "milliseconds", 0, INT_MAX); }},
    {"linger_ms", [](const Option &given) { return number(given, "milliseconds", 0, 500); }},
    {"message_max_bytes", [](const Option &given) { return number(given, "bytes", 1000, 1'000'000'000); }},
    {"request_timeout_ms", [](const Option &given) { return number(given, "milliseconds", 1, 900'000); }},
    {"sasl_mechanism", one_of<sasl_mechanisms>},
};

void check_kafka(const RelayOptions &options)
{
    if (options.body == Body::batch) // a record has one key
        throw OptionError("body \"batch\" does not apply to protocol kafka",
                          "Use another body. The client batches records automatically.");
    if (!is_topic_name(options.routing_key.expand({}) + (options.routing_key.constant() ? "" : "x")))
        throw OptionError("invalid value for option \"routing_key\"", std::string("Use ") + topic_name_rule + ".");
}

constexpr ProtocolOption redis_options[] = {
    {"database", [](const Option &given) { return number(given, "", 0, INT_MAX); }},
    {"max_length", [](const Option &given) { return number(given, "entries", 1, INT_MAX); }},
};

constexpr ProtocolOption sqs_options[] = {
    {"endpoint", [](const Option &given) { return given.text; }},
    {"region", parse_region},
    {"tls_ca_file", [](const Option &given) { return given.text; }},
};

// With operator+, GCC 12 reports a write out of bounds that cannot happen.
std::string key_is_not(const char *rule)
{
    std::string problem = "its routing key is not ";
    problem += rule;
    return problem;
}

std::string kafka_route_problem(std::string_view key)
{
    return is_topic_name(key) ? "" : key_is_not(topic_name_rule);
}

std::string redis_route_problem(std::string_view key)
{
    return key.empty() ? "its routing key, which names the stream, is empty" : "";
}

std::string sqs_route_problem(std::string_view key)
{
    namespace sqs = transport::sqs;
    return sqs::is_queue_name(key) ? "" : key_is_not(sqs::queue_name_rule);
}

constexpr Protocol protocols[] = {
    {.name = "amqp",
     .port = transport::plain_port,
     .tls_port = transport::tls_port,
     .server_options = amqp_options,
     .unroutable = "no queue takes routing key",
     .cure = "bind a queue or grant a denied write"},
    {.name = "kafka",
     .port = 9092,
     .tls_port = 9092,
     .server_options = kafka_options,
     .unroutable = "cannot write to topic",
     .cure = "create it or grant the permission",
     .check = check_kafka,
     .route_problem = kafka_route_problem},
    {.name = "redis",
     .port = 6379,
     .tls_port = 6379,
     .server_options = redis_options,
     .unroutable = "cannot write to stream",
     .cure = "allow XADD on it or rename a key of another type",
     .route_problem = redis_route_problem},
    {.name = "sqs",
     .uses_aws_keys = true,
     .server_options = sqs_options,
     .unroutable = "cannot send to queue",
     .cure = "create it or grant the permission",
     .check = check_sqs,
     .route_problem = sqs_route_problem,
     .locate = locate_sqs},
};

[[noreturn]] void refuse(const Protocol &protocol, const std::string &feature, const char *hint)
{
    throw OptionError(feature + " does not apply to protocol " + std::string(protocol.name), hint);
}

} // namespace

std::string unroutable_advice(const Protocol &protocol, bool has_exchange, const std::string &routes)
{
    const bool needs_queue_of_that_name = protocol.is_amqp() && !has_exchange;
    return protocol.unroutable + (" \"" + routes + "\": ") +
           (needs_queue_of_that_name ? "start the worker that declares it, or declare it" : protocol.cure) +
           ", or exclude these events with event_types" +
           (protocol.is_amqp() ? ". on_unroutable can discard all without a queue" : "");
}

const Protocol &protocol_named(const std::string &name)
{
    std::array<std::string_view, std::size(protocols)> names;
    std::ranges::transform(protocols, names.begin(), &Protocol::name);
    return protocols[choice<std::size_t>({"protocol", "string", name, {}}, names)];
}

void check_messages(const Protocol &protocol, const RelayOptions &options)
{
    if (options.body == Body::celery)
        require_amqp(protocol, "body \"celery\"");
    for (const auto &[name, value] : options.header_templates)
        if (!protocol.is_amqp() && transport::is_reserved_field(name, transport::properties_of({})))
            refuse(protocol, "header \"" + name + "\"",
                   "Use another name in \"header_templates\". The relay reserves this one for its own field.");
    if (protocol.check != nullptr)
        protocol.check(options);
}

void check_relay_option(const Protocol &protocol, const std::string &key)
{
    if (!protocol.is_amqp() && is_only_for_rabbitmq(key))
        refuse(protocol, "option \"" + key + "\"",
               "Omit it, or set it to null. \"routing_key\" names the topic, stream or queue.");
}

void require_amqp(const Protocol &protocol, const std::string &feature)
{
    if (!protocol.is_amqp())
        refuse(protocol, feature, "It needs a RabbitMQ server.");
}

} // namespace outbox::relay
