#include "relay/webhook/event_context.hpp"

#include "base/json_text.hpp"
#include "relay/message/header_object.hpp"
#include "relay/webhook/url.hpp"

namespace outbox::webhook {

namespace {

constexpr std::size_t max_stored_field = 2100; // more than any path may have
constexpr std::array<std::string_view, 2> trace_names{"traceparent", "tracestate"};

using Field = std::optional<std::string_view> log::EventView::*;
constexpr std::array<std::pair<std::string_view, Field>, 6> optional_fields{{
    {"entity_type", &log::EventView::entity_type},
    {"entity_id", &log::EventView::entity_id},
    {"workspace_id", &log::EventView::workspace_id},
    {"project_id", &log::EventView::project_id},
    {"initiator_id", &log::EventView::initiator_id},
    {"schema_version", &log::EventView::schema_version},
}};

// The W3C formats allow spaces and percent signs, so these values pass unchanged or not at all.
std::string trace_value(std::string_view text)
{
    return std::ranges::all_of(text, [](char c) { return c >= ' ' && c <= '~'; }) ? std::string(trimmed(text)) : "";
}

void append_line(std::string &lines, std::string_view name, const std::string &value)
{
    if (!value.empty() && value.size() <= relay::max_template_value)
        lines.append(name).append(": ").append(value).append("\n");
}

void append_trace(std::string &lines, std::string_view event_headers)
{
    relay::Headers headers;
    relay::append_header_object(headers, event_headers);
    for (const auto &[name, value] : headers)
        if (const auto *text = std::get_if<std::string>(&value);
            text != nullptr && std::ranges::count(trace_names, name) > 0)
            append_line(lines, ":" + name, trace_value(*text));
}

void append_fields(std::string &lines, const Routes &routes, const log::EventView &event)
{
    lines += ":fields: {\"initiator_type\":";
    relay::append_json_string(lines, utf8_prefix(event.initiator_type, max_stored_field));
    for (const auto &[name, field] : optional_fields)
        if (const auto &value = event.*field)
            relay::append_json_member(lines, name, utf8_prefix(*value, max_stored_field));
    if (routes.uses_ordering_key())
        relay::append_json_member(lines, "ordering_key", relay::ordering_key_field(event));
    lines += "}\n";
}

// No value contains a line break.
std::optional<std::string_view> line_of(std::string_view lines, std::string_view name)
{
    for (std::size_t end = 0; (end = lines.find('\n')) != std::string_view::npos; lines.remove_prefix(end + 1))
        if (lines.starts_with(name) && lines.substr(name.size()).starts_with(": "))
            return lines.substr(0, end).substr(name.size() + 2);
    return std::nullopt;
}

Route find_route(const Routes &routes, const Delivery &delivery)
{
    const auto stored = line_of(delivery.context, ":fields");
    relay::Headers fields;
    relay::append_header_object(fields, stored.value_or("{}"));
    log::EventView event{};
    event.event_type = delivery.content->event_type;
    event.headers = line_of(delivery.context, ":headers");
    for (const auto &[name, value] : fields) {
        const auto *known = std::ranges::find(optional_fields, name, &std::pair<std::string_view, Field>::first);
        if (known != optional_fields.end())
            event.*known->second = std::get<std::string>(value);
        else if (name == "ordering_key")
            event.ordering_key = std::get<std::string>(value);
        else
            event.initiator_type = std::get<std::string>(value);
    }
    const bool lacks_key = !event.ordering_key && routes.uses_ordering_key();
    if (lacks_key)
        event.ordering_key = ""; // the entity_id would be a guess
    Route route = routes.find(event, event.event_type != ping_type);
    if (route.has_empty_field && (!stored || lacks_key || (!event.headers && routes.uses_headers())))
        route.problem = "its path needs a field that was not kept, because the option \"requests\" did not use it "
                        "when the event was queued; replay it";
    return route;
}

} // namespace

std::string_view utf8_prefix(std::string_view text, std::size_t size)
{
    while (size > 0 && size < text.size() && (static_cast<unsigned char>(text[size]) & 0xC0U) == 0x80U)
        --size;
    return text.substr(0, size);
}

std::string context_of(const Options &options, const log::EventView &event)
{
    std::string lines;
    for (const auto &[name, value_template] : options.headers.templates) {
        const bool is_trace = std::ranges::count(trace_names, relay::lowercase(name)) > 0;
        append_line(lines, name,
                    value_template.expand(event, is_trace ? trace_value : header_value, {&delivery_id_mark, 1}));
    }
    if (event.headers && event.headers->find("\"traceparent\"") != std::string_view::npos && options.sends_trace())
        append_trace(lines, *event.headers);
    if (!options.requests.empty())
        append_fields(lines, options.requests, event);
    if (options.requests.uses_headers())
        lines.append(":headers: ").append(event.headers.value_or("{}")).append("\n");
    return lines;
}

std::string_view expanded_templates(const Delivery &delivery)
{
    const std::string_view lines = delivery.context;
    const std::size_t last_break = lines.find("\n:");
    return lines.substr(0, lines.starts_with(':')                 ? 0
                           : last_break == std::string_view::npos ? lines.size()
                                                                  : last_break + 1);
}

// A header that is no longer a template is left out, because another option may set it now.
void add_event_headers(std::vector<std::string> &headers, const Options &options, const Delivery &delivery,
                       const std::string &message_id)
{
    std::string line;
    const auto names_line = [&](const auto &header) { return line.starts_with(header.first + ":"); };
    for (const char c : expanded_templates(delivery)) {
        if (c == delivery_id_mark) {
            line += message_id;
        } else if (c != '\n') {
            line += c;
        } else {
            if (std::ranges::any_of(options.headers.templates, names_line))
                headers.push_back(line);
            line.clear();
        }
    }
    if (const auto parent = line_of(delivery.context, ":traceparent"); parent && options.sends_trace()) {
        headers.push_back("traceparent: " + std::string(*parent));
        if (const auto state = line_of(delivery.context, ":tracestate"))
            headers.push_back("tracestate: " + std::string(*state));
    }
}

const Route &route_of(const Options &options, Delivery &delivery)
{
    static const auto to_the_url = std::make_shared<const Route>();
    static const auto of_partial_truncate =
        std::make_shared<const Route>(Route{.problem = "this TRUNCATE could also remove rows that still exist; discard "
                                                       "it, empty the copy and backfill all its tables"});
    if (delivery.has_effect(Effect::partial_truncate))
        delivery.route = of_partial_truncate;
    if (!delivery.route)
        delivery.route = options.requests.empty()
                             ? to_the_url
                             : std::make_shared<const Route>(find_route(options.requests, delivery));
    return *delivery.route;
}

} // namespace outbox::webhook
