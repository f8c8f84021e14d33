#include "relay/webhook/bulk_response.hpp"

#include "relay/webhook/http_status.hpp"
#include "relay/webhook/json_members.hpp"

#include <charconv>

namespace outbox::webhook {

namespace {

using transport::HttpResponse;

constexpr int ok = 200;
constexpr int highest_status = 599;

std::string_view child_named(std::string_view json, const std::string &name)
{
    for (const auto &[its_name, value] : json_children(json))
        if (its_name == name)
            return value;
    return {};
}

// An item is {"status": 201}, or has that inside the name of its action, as in {"index": {"status": 201}}.
struct Item {
    std::string_view text;
    std::string action;
    int status = 0; // 0: it has no HTTP status
};

std::vector<Item> items_in(std::string_view body, const std::string &member)
{
    std::vector<Item> items;
    const std::string_view array = child_named(body, member);
    for (const auto &[name, item] : json_children(array.starts_with('[') ? array : "")) {
        const auto members = json_children(item);
        const bool has_action = members.size() == 1 && members.front().second.starts_with('{');
        std::string_view text = child_named(has_action ? members.front().second : item, "status");
        text.remove_prefix(text.starts_with('"') ? 1 : 0);
        int status = 0;
        std::from_chars(text.data(), text.data() + text.size(), status);
        items.push_back({.text = item,
                         .action = has_action ? members.front().first : "",
                         .status = status >= ok && status <= highest_status ? status : 0});
    }
    return items;
}

HttpResponse response_of(const Item &item, const Delivery &first)
{
    // In a conflict, the receiver has this version or a newer one. But an update has lost a race, and is not applied,
    // and a truncation has left rows behind.
    const bool is_outdated = item.status == conflict && item.action != "update" && !first.has_effect(Effect::truncate);
    // is_success() excuses a 404 to a DELETE. If such an item stood for the request, it would hide the other failures.
    const bool is_deleted = item.status == not_found && (item.action == "delete" || first.route->method == "DELETE");
    if (item.status / 100 == 2 || is_outdated || is_deleted)
        return {.status = ok};
    return {.status = item.status != 0 && item.status != gone ? item.status : bad_request, // 410 disables the webhook
            .error =
                (item.status != 0 ? "an item has status " + std::to_string(item.status) : "an item has no \"status\"") +
                ": see outbox.webhook_attempts.response",
            .excerpt = std::string(item.text.substr(0, transport::excerpt_size))};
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

// Requests that carry no items usually go to other parts of such an API, whose responses need not have the members, and
// may use their names for something else. But a receiver may answer them in its bulk format too, so a failure in either
// member counts. An item that is not 2xx explains the error member, which then cannot overrule it.
std::vector<HttpResponse> read_bulk_response(const Options &options, std::span<const Position> deliveries,
                                             HttpResponse &response)
{
    const Delivery &first = *deliveries.front();
    const bool carries_items = transport::has_body(first.route->method) &&
                               (deliveries.size() > 1 || first.content->event_type != ping_type) &&
                               !first.has_effect(Effect::truncate);
    if (!options.items_member.empty()) {
        std::vector<HttpResponse> items;
        for (const Item &item : items_in(response.excerpt, options.items_member))
            if (carries_items || item.status / 100 > 2)
                items.push_back(response_of(item, first));
        if (carries_items || !items.empty())
            return judge_items(std::move(items), options.items_member, deliveries.size(), response);
    }
    if (!options.error_member.empty())
        response.error = error_in(options.error_member, carries_items, response.excerpt);
    return {};
}

} // namespace outbox::webhook
