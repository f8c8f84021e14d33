#include "relay/webhook/webhook_options.hpp"

#include "base/percent_encoding.hpp"
#include "base/typed_text.hpp"

#include <climits>

namespace outbox::webhook {

using relay::Option;
using relay::OptionError;
using relay::whole_number;

namespace {

constexpr std::size_t max_url = 2048;
constexpr std::size_t max_retries = 100;
constexpr int max_retry_delay = 7 * 24 * 3600;
constexpr std::array<std::string_view, 3> body_names{"envelope", "payload", "cloudevents"}; // the first of relay::Body

// A missing ID in the application must not subscribe one tenant to the events of all.
template <std::string Options::*Id>
void set_tenant(Options &options, const Option &option)
{
    if (option.text.empty())
        throw OptionError("option \"" + option.key + "\" must not be null or empty",
                          "Omit the option to receive the events of all tenants.");
    options.*Id = option.text;
}

// create_webhook() and alter_webhook() take it out first.
[[noreturn]] void refuse_secret(Options & /*options*/, const Option & /*option*/)
{
    throw OptionError("option \"secret\" cannot be stored among the options",
                      "Run ALTER EXTENSION outbox_relay UPDATE, and use outbox.alter_webhook().");
}

void set_transform(Options &options, const Option &option)
{
    relay::set_transform_option(options.transform, option);
}

void set_retry_schedule(Options &options, const Option &option)
{
    if (option.items.empty() || option.items.size() > max_retries)
        throw OptionError("option \"retry_schedule\" must have 1 to " + std::to_string(max_retries) + " delays",
                          "For example: [5, 300, 3600].");
    options.retry_schedule.clear();
    for (const Option &item : option.items)
        options.retry_schedule.push_back(
            whole_number({option.key, item.json_type, item.text}, "seconds", 1, max_retry_delay));
}

constexpr relay::KnownOption<Options> known_options[] = {
    {"body", "string", [](Options &to, const Option &from) { to.body = relay::choice<relay::Body>(from, body_names); }},
    // The worker does not need this value, so it is only checked. Its readers call outbox.is_critical().
    {"critical", "boolean", [](Options &, const Option &from) { relay::truth(from); }},
    {"dead_retention", "number",
     [](Options &to, const Option &from) { to.dead_retention = whole_number(from, "seconds", 1, INT_MAX); }},
    {"entities", relay::text_or_list, relay::set_filter<&relay::Filter::entities>},
    {"event_types", relay::text_or_list, relay::set_filter<&relay::Filter::event_types>},
    {"header_templates", "object",
     [](Options &to, const Option &from) { to.headers.templates = parse_header_templates(from); }},
    {"headers", "object", [](Options &to, const Option &from) { set_literal_headers(to.headers, from); }},
    {"initiator_types", relay::text_or_list, relay::set_filter<&relay::Filter::initiator_types>},
    {"log_requests", "boolean", [](Options &to, const Option &from) { to.log_requests = relay::truth(from); }},
    {"max_backlog", "number",
     [](Options &to, const Option &from) { to.max_backlog = whole_number(from, "events", 1, 10'000'000); }},
    {"max_in_flight", "number",
     [](Options &to, const Option &from) { to.max_in_flight = whole_number(from, "requests", 1, 64); }},
    {"max_rate", "number",
     [](Options &to, const Option &from) { to.max_rate = whole_number(from, "requests per second", 1, 1'000'000); }},
    {"project_id", "string or number", set_tenant<&Options::project_id>},
    {"retry_schedule", "array", set_retry_schedule},
    {"role", "string", set_transform},
    {"secret", "string", refuse_secret},
    {"signature_header", "string or object",
     [](Options &to, const Option &from) { to.headers.signature = parse_signature_header(from); }},
    {"timeout", "number",
     [](Options &to, const Option &from) { to.timeout = whole_number(from, "milliseconds", 100, 60'000); }},
    {"transform", "string", set_transform},
    {"transform_timeout", "number", set_transform},
    {"workspace_id", "string or number", set_tenant<&Options::workspace_id>},
};

} // namespace

Options parse_options(const std::vector<Option> &options)
{
    Options parsed;
    for (const Option &option : options)
        if (option.json_type != "null")
            relay::set_options(known_options, {option}, parsed);
        else if (option.key.ends_with("_id"))
            relay::set_options(known_options, {{option.key, "string"}}, parsed);
    require_distinct_names(parsed.headers);
    if (!parsed.has_transform() && parsed.transform != Options().transform)
        throw OptionError("options \"role\" and \"transform_timeout\" need \"transform\"",
                          "Omit them, or set them to null.");
    if (parsed.has_transform() && parsed.body != relay::Body::envelope)
        throw OptionError("a transform replaces the envelope, which this \"body\" does not have",
                          "Omit the option \"body\", or set it to null.");
    return parsed;
}

std::string encoded_url(std::string_view url)
{
    const std::size_t path = std::min(url.find_first_of("/?#", url.find("://") + 3), url.size());
    std::string encoded(url.substr(0, path));
    for (const unsigned char byte : url.substr(path))
        if (byte < 0x80)
            encoded += static_cast<char>(byte);
        else
            append_percent_encoded(encoded, byte);
    return encoded;
}

// Only for early errors. libcurl parses the URL again, and the address policy applies to its result.
std::string host_of_url(const std::string &url)
{
    const auto require = [&](bool condition, const std::string &problem) {
        if (!condition)
            throw OptionError("invalid webhook URL: " + problem,
                              hint_with_cause(url, "Use a URL such as https://example.com/hooks."));
    };
    const std::size_t scheme = url.find("://");
    require(scheme != std::string::npos && relay::is_one_of(relay::lowercase(url.substr(0, scheme)), {"http", "https"}),
            "the scheme must be http or https");
    require(url.size() <= max_url, "it is longer than " + std::to_string(max_url) + " bytes");
    require(!has_control_character(url) && url.find_first_of(" \\") == std::string::npos,
            "spaces, backslashes and control characters must be percent-encoded");
    std::string host = url.substr(scheme + 3);
    host.erase(std::min(host.find_first_of("/?#"), host.size()));
    host.erase(0, host.rfind('@') + 1);
    if (const std::size_t colon = host.rfind(':'); colon != std::string::npos && !host.ends_with(']')) {
        require(relay::whole_number_of(host.substr(colon + 1), 65'535) > 0U,
                "the port must be a number from 1 to 65535");
        host.erase(colon);
    }
    require(!host.empty(), "it has no host");
    return host;
}

} // namespace outbox::webhook
