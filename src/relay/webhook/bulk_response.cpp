#include "relay/webhook/bulk_response.hpp"

#include "relay/webhook/http_status.hpp"
#include "relay/webhook/json_members.hpp"

#include <charconv>

namespace outbox::webhook {

namespace {

using transport::HttpResponse;

constexpr int ok = 200;
constexpr int highest_status = 599;

// What a request asks of a bulk API. The last two usually go to another part of it, whose responses need not have the
// members, and may use their names for something else.
enum class Call : std::uint8_t { items, truncation, other };

Call call_of(std::span<const Position> deliveries)
{
    const Delivery &first = *deliveries.front();
    if (first.has_effect(Effect::truncate))
        return Call::truncation;
    const bool is_ping = deliveries.size() == 1 && first.content->event_type == ping_type;
    return transport::has_body(first.route->method) && !is_ping ? Call::items : Call::other;
}

std::string_view child_named(std::string_view json, const std::string &name)
{
    for (const auto &[its_name, value] : json_children(json))
        if (its_name == name)
            return value;
    return {};
}

// An item is {"status": 201}, or has that inside the name of its action, as in {"index": {"status": 201}}.
HttpResponse response_of(std::string_view item, Call call)
{
    const auto members = json_children(item);
    const bool has_action = members.size() == 1 && members.front().second.starts_with('{');
    const std::string action = has_action ? members.front().first : "";
    std::string_view text = child_named(has_action ? members.front().second : item, "status");
    text.remove_prefix(text.starts_with('"') ? 1 : 0);
    int status = 0;
    std::from_chars(text.data(), text.data() + text.size(), status);
    // In a conflict, the receiver has this version or a newer one. But an update has lost a race, and is not applied,
    // and a truncation has left rows behind.
    const bool is_outdated = status == conflict && action != "update" && call != Call::truncation;
    const bool is_valid = status >= ok && status <= highest_status;
    if (status / 100 == 2 || is_outdated || (status == not_found && action == "delete") ||
        (!is_valid && call != Call::items))
        return {.status = ok};
    return {.status = is_valid && status != gone ? status : bad_request, // 410 would disable the webhook
            .error = (is_valid ? "an item has status " + std::to_string(status) : "an item has no \"status\"") +
                     ": see outbox.webhook_attempts.response",
            .excerpt = std::string(item.substr(0, transport::excerpt_size))};
}

std::vector<HttpResponse> items_in(std::string_view body, const std::string &member, Call call)
{
    std::vector<HttpResponse> items;
    const std::string_view array = child_named(body, member);
    for (const auto &[name, item] : json_children(array.starts_with('[') ? array : ""))
        items.push_back(response_of(item, call));
    return items;
}

std::vector<HttpResponse> judge_items(std::vector<HttpResponse> items, const std::string &member, std::size_t events,
                                      HttpResponse &response)
{
    if (items.size() < events) {
        response.error = "the response has " + std::to_string(items.size()) + " items in \"" + member + "\" for " +
                         std::to_string(events) + " events";
        return {};
    }
    // A rate limit would excuse the other failures.
    const auto worst = std::ranges::max_element(items, {}, [](const HttpResponse &item) {
        return item.succeeded() ? 0 : item.status == too_many_requests ? 1 : 2;
    });
    if (worst->succeeded())
        return {};
    for (HttpResponse &item : items) {
        item.token = response.token;
        item.retry_after = response.retry_after;
        item.duration = response.duration / events;
    }
    if (items.size() == events)
        return items;
    response = std::move(*worst);
    return {};
}

std::string error_in(const std::string &member, bool must_have_it, std::string_view body)
{
    const auto members = json_members(body);
    const auto found = members.find(member);
    if (found == members.end())
        return must_have_it ? "the response is not a JSON object with the member \"" + member + "\"" : "";
    if (relay::is_one_of(found->second, {"false", "null", "0", "", "[]", "{}"}))
        return "";
    return "the response reports a failure in \"" + member + "\": see outbox.webhook_attempts.response";
}

} // namespace

// A receiver may also answer a request without items in its bulk format. So a failure in either member counts.
std::vector<HttpResponse> read_bulk_response(const Options &options, std::span<const Position> deliveries,
                                             HttpResponse &response)
{
    const Call call = call_of(deliveries);
    if (!options.items_member.empty())
        if (auto items = items_in(response.excerpt, options.items_member, call);
            call == Call::items || !std::ranges::all_of(items, &HttpResponse::succeeded))
            return judge_items(std::move(items), options.items_member, deliveries.size(), response);
    if (!options.error_member.empty())
        response.error = error_in(options.error_member, call == Call::items, response.excerpt);
    return {};
}

} // namespace outbox::webhook
