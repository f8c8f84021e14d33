#include "relay/broker/sqs_options.hpp"

#include "transport/amqp/amqp_url.hpp"
#include "transport/sqs/queue_name.hpp"

namespace outbox::relay {

namespace {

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

} // namespace

std::string parse_region(const Option &option)
{
    if (!has_only(option.text, "abcdefghijklmnopqrstuvwxyz0123456789-") || option.text.size() > 63)
        throw OptionError("invalid value for option \"region\": \"" + option.text + "\"",
                          "Use the code of an AWS region, such as eu-west-1.");
    return option.text;
}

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

} // namespace outbox::relay
