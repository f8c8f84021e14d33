#include "relay/webhook/webhook_options.hpp"

#include <charconv>
#include <climits>
#include <cstring>

namespace outbox::webhook {

using relay::Option;
using relay::OptionError;
using relay::whole_number;

namespace {

constexpr std::size_t max_ca_size = 32'768;
constexpr std::size_t max_member_name = 100;
constexpr std::size_t max_retries = 100;
constexpr int max_retry_delay = 7 * 24 * 3600;
constexpr std::array<std::string_view, 5> body_names{"envelope", "payload", "cloudevents", "batch", "ndjson"};
constexpr std::array bodies{relay::Body::envelope, relay::Body::payload, relay::Body::cloudevents, relay::Body::batch,
                            relay::Body::batch};

// A missing ID in the application must not subscribe one tenant to the events of all.
template <std::string Options::*Id>
void set_tenant(Options &options, const Option &option)
{
    if (option.text.empty())
        throw OptionError("option \"" + option.key + "\" must not be null or empty",
                          R"(To receive the events of all tenants, omit the option, and set "critical": true.)");
    options.*Id = option.text;
}

// create_webhook() and alter_webhook() take these out first.
[[noreturn]] void refuse_secret(Options & /*options*/, const Option &option)
{
    throw OptionError("option \"" + option.key + "\" cannot be stored among the options",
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
    options.has_own_schedule = true;
    options.retry_schedule.clear();
    for (const Option &item : option.items)
        options.retry_schedule.push_back(
            whole_number({option.key, item.json_type, item.text}, "seconds", 1, max_retry_delay));
}

// The same values as for a relay.
template <int Options::*To, auto From>
void set_batch_limit(Options &options, const Option &option)
{
    relay::RelayOptions parsed;
    relay::set_relay_option(parsed, option);
    options.*To = std::optional<int>(parsed.*From).value();
}

void set_body(Options &options, const Option &option)
{
    const auto chosen = relay::choice<std::size_t>(option, body_names);
    options.body = bodies.at(chosen);
    options.sends_lines = body_names.at(chosen) == "ndjson";
}

template <std::string Options::*Member>
void set_member(Options &options, const Option &option)
{
    const auto is_plain = [](char c) { return c > ' ' && c <= '~' && std::strchr(".[/\"'", c) == nullptr; };
    if (option.text.empty() || option.text.size() > max_member_name || !std::ranges::all_of(option.text, is_plain))
        throw OptionError("invalid value for option \"" + option.key + "\"",
                          "Name a top-level member of the response, such as \"errors\" or \"items\", in up to " +
                              std::to_string(max_member_name) + " ASCII characters.");
    options.*Member = option.text;
}

void set_ca(Options &options, const Option &option)
{
    if (option.text.empty() || option.text.size() > max_ca_size)
        throw OptionError("option \"ca\" must have 1 to " + std::to_string(max_ca_size) + " bytes",
                          "Give only the certificates that this webhook needs, in PEM.");
    options.ca = option.text;
}

void set_max_rate(Options &options, const Option &option)
{
    const std::string_view text = trimmed(option.text);
    double rate = 0;
    if (std::from_chars(text.data(), text.data() + text.size(), rate).ptr != text.data() + text.size())
        rate = static_cast<double>(parse_quantity(text, "requests per second").value_or(0));
    if (!(rate >= 0.001 && rate <= 1'000'000))
        throw OptionError("invalid value for option \"max_rate\": " + option.text,
                          "Use a number of requests per second from 0.001 to 1000000.");
    options.max_rate = rate;
}

constexpr relay::KnownOption<Options> known_options[] = {
    {"auth", "object", refuse_secret},
    {"batch_body_size", "number", set_batch_limit<&Options::batch_body_size, &relay::RelayOptions::batch_body_size>},
    {"batch_events", "number", set_batch_limit<&Options::batch_events, &relay::RelayOptions::batch_events>},
    {"body", "string", set_body},
    {"ca", "string", set_ca},
    // Its other meanings are in outbox.is_critical().
    {"critical", "boolean", [](Options &to, const Option &from) { to.wants_all_tenants = relay::truth(from); }},
    {"dead_retention", "number",
     [](Options &to, const Option &from) { to.dead_retention = whole_number(from, "seconds", 1, INT_MAX); }},
    {"entities", relay::text_or_list, relay::set_filter<&relay::Filter::entities>},
    {"error_member", "string", set_member<&Options::error_member>},
    {"event_types", relay::text_or_list, relay::set_filter<&relay::Filter::event_types>},
    {"header_templates", "object", [](Options &to, const Option &from) { set_template_headers(to.headers, from); }},
    {"headers", "object", [](Options &to, const Option &from) { set_literal_headers(to.headers, from); }},
    {"initiator_types", relay::text_or_list, relay::set_filter<&relay::Filter::initiator_types>},
    {"items_member", "string", set_member<&Options::items_member>},
    {"linger", "number", set_batch_limit<&Options::linger, &relay::RelayOptions::linger>},
    {"log_requests", "boolean", [](Options &to, const Option &from) { to.log_requests = relay::truth(from); }},
    {"max_backlog", "number",
     [](Options &to, const Option &from) { to.max_backlog = whole_number(from, "events", 1, 10'000'000); }},
    {"max_in_flight", "number",
     [](Options &to, const Option &from) { to.max_in_flight = whole_number(from, "requests", 1, 64); }},
    {"max_rate", "number", set_max_rate},
    {"max_retained", "number",
     [](Options &to, const Option &from) { to.max_retained = whole_number(from, "megabytes", 1, 1'000'000'000); }},
    {"mirror", "boolean", [](Options &to, const Option &from) { to.mirror = relay::truth(from); }},
    {"project_id", "string or number", set_tenant<&Options::project_id>},
    {"requests", "object", [](Options &to, const Option &from) { to.requests = Routes(from); }},
    {"retry_schedule", "array", set_retry_schedule},
    {"role", "string", set_transform},
    {"secret", "string", refuse_secret},
    {"signature_header", "string or object",
     [](Options &to, const Option &from) { to.headers.signature = parse_signature_header(from); }},
    {"timeout", "number",
     [](Options &to, const Option &from) { to.timeout = whole_number(from, "milliseconds", 100, 60'000); }},
    {"trace_headers", "boolean", [](Options &to, const Option &from) { to.trace_headers = relay::truth(from); }},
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
    for (const Option &option : options)
        if (relay::is_one_of(option.key, {"batch_body_size", "batch_events", "linger"}) && option.json_type != "null" &&
            !parsed.sends_batches())
            throw OptionError("option \"" + option.key + "\" needs \"body\": \"batch\"",
                              "Add that, or set the option to null.");
    if (!parsed.has_transform() && parsed.transform != Options().transform)
        throw OptionError("options \"role\" and \"transform_timeout\" need \"transform\"",
                          "Omit them, or set them to null.");
    if (parsed.has_transform() && parsed.body != relay::Body::envelope && !parsed.sends_batches())
        throw OptionError("a transform replaces the envelope, which this \"body\" does not have",
                          "Use the body envelope, batch or ndjson.");
    return parsed;
}

} // namespace outbox::webhook
