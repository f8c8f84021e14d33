#include "relay/webhook/routes.hpp"

#include "relay/message/header_templates.hpp"
#include "relay/webhook/url.hpp"

#include <tuple>

namespace outbox::webhook {

using relay::EventTemplate;

namespace {

constexpr std::size_t max_patterns = 100;
constexpr std::size_t max_target = 2048; // bytes, before and after the fields are filled in

// Clients and servers resolve such a segment, so the request would leave its place.
bool is_dot_segment(const std::string &segment)
{
    return segment.size() <= 6 &&
           relay::is_one_of(relay::lowercase(segment), {".", "..", "%2e", "%2e.", ".%2e", "%2e%2e"});
}

// The fixed ending counts first. So "*.deleted" wins over "table.*", however long the name of the table is.
std::pair<std::size_t, std::ptrdiff_t> specificity(const std::string &pattern)
{
    return {pattern.size() - (pattern.find_last_of("*?") + 1),
            std::ranges::count_if(pattern, [](char c) { return c != '*' && c != '?'; })};
}

constexpr char empty_field_mark = '\n'; // no path can contain it

std::string marked_component(std::string_view value)
{
    return value.empty() ? std::string{empty_field_mark} : url_component(value);
}

std::string expand_part(const EventTemplate &part, const log::EventView &event, Route &route)
{
    std::string text = part.expand(event, marked_component);
    route.has_fields |= !part.constant();
    route.has_empty_field |= std::erase(text, empty_field_mark) > 0;
    return text;
}

} // namespace

Routes::Routes(const relay::Option &option)
{
    if (option.items.size() > max_patterns)
        throw relay::OptionError("option \"requests\" has more than " + std::to_string(max_patterns) + " patterns",
                                 "Combine patterns with the wildcards * and ?.");
    for (const relay::Option &item : option.items)
        if (item.json_type != "null")
            entries_.push_back(parse(item));
    std::ranges::sort(entries_, [](const Entry &one, const Entry &other) {
        return std::tuple(specificity(other.pattern), one.pattern.size(), one.pattern) <
               std::tuple(specificity(one.pattern), other.pattern.size(), other.pattern);
    });
}

Routes::Entry Routes::parse(const relay::Option &item)
{
    const auto require = [&](bool condition, const std::string &problem) {
        if (!condition)
            throw relay::OptionError("invalid request for \"" + item.key + "\": " + problem,
                                     R"(For example: {"issues.deleted": "DELETE /documents/{entity_id}"}.)");
    };
    require(!item.key.starts_with('!'), "a pattern cannot exclude here; use the option \"event_types\"");
    const std::string_view text = trimmed(item.text);
    const std::size_t space = std::min(text.find(' '), text.size());
    Entry entry{item.key, {"requests", {item.key}}, std::string(text.substr(0, space))};
    require(item.json_type == "string" && relay::is_one_of(entry.method, {"POST", "PUT", "PATCH", "DELETE", "GET"}),
            "it must begin with POST, PUT, PATCH, DELETE or GET");
    const std::string target = encoded_url("http://host" + std::string(trimmed(text.substr(space))));
    std::string_view path = std::string_view(target).substr(std::string_view("http://host").size());
    require(path.starts_with('/'), "a path that begins with / must follow the method; the host is that of the webhook");
    require(path.size() <= max_target, "it is longer than " + std::to_string(max_target) + " bytes");
    require(!relay::has_ascii_control(path) && path.find_first_of(" \\#") == std::string_view::npos,
            "spaces, backslashes, # and control characters must be percent-encoded");
    for (const char *foreign_field : {"/:", "${", "{{"})
        require(path.find(foreign_field) == std::string_view::npos,
                "write a field as {entity_id}, or percent-encode the :, $ or {");
    if (const std::size_t mark = path.find('?'); mark != std::string_view::npos) {
        entry.query = EventTemplate::parse(path.substr(mark + 1), "requests");
        path = path.substr(0, mark);
    }
    for (std::size_t begin = 1, end = 0; end != std::string_view::npos; begin = end + 1) {
        end = path.find('/', begin);
        const EventTemplate &segment =
            entry.segments.emplace_back(EventTemplate::parse(path.substr(begin, end - begin), "requests"));
        require(!is_dot_segment(segment.text()), "the path must not contain the segments . and ..");
    }
    return entry;
}

bool Routes::any_template(bool (EventTemplate::*test)() const) const
{
    return std::ranges::any_of(entries_, [&](const Entry &entry) {
        return (entry.query.*test)() || std::ranges::any_of(entry.segments, test);
    });
}

Route Routes::find(const log::EventView &event, bool wildcards) const
{
    const auto found = std::ranges::find_if(entries_, [&](const Entry &entry) {
        return wildcards ? entry.matcher.passes(event.event_type) : entry.pattern == event.event_type;
    });
    return found == entries_.end() ? Route{} : found->expand(event);
}

// An empty segment names the collection instead of one document. With any empty field, a DELETE could match too much.
Route Routes::Entry::expand(const log::EventView &event) const
{
    Route route{.method = method, .delete_pattern = method == "DELETE" ? pattern : ""};
    for (const EventTemplate &segment : segments) {
        const std::string text = expand_part(segment, event, route);
        if (!segment.constant() && (text.empty() || is_dot_segment(text)))
            route.problem = "the path segment " + segment.text() + " would be " + (text.empty() ? "empty" : ". or ..");
        route.target.append("/").append(text);
    }
    if (!query.empty())
        route.target.append("?").append(expand_part(query, event, route));
    if (route.has_empty_field && method == "DELETE" && route.problem.empty())
        route.problem = "a field in the path of a DELETE would be empty";
    if (route.target.size() > max_target)
        route.problem = "the path would be longer than " + std::to_string(max_target) + " bytes";
    return route;
}

} // namespace outbox::webhook
