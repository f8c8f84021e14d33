#include "relay/webhook/bulk_response.hpp"

#include "base/json_reader.hpp"
#include "relay/webhook/http_status.hpp"

#include <charconv>

namespace outbox::webhook {

namespace {

using transport::HttpResponse;

constexpr int ok = 200;
constexpr int highest_status = 599;

// An item is {"status": 201}, or has that inside the name of its action, as in {"index": {"status": 201}}.
struct Item {
    std::string_view text;
    std::string action;
    int status = 0; // 0: it has no HTTP status
};

std::vector<Item> items_in(const JsonValue &array)
{
    std::vector<Item> items;
    if (array.type != JsonValue::Type::array)
        return items;
    for (const JsonValue &item : array.children) {
        const bool has_action = item.children.size() == 1 && item.children.front().type == JsonValue::Type::object;
        const std::string &text = (has_action ? item.children.front() : item)["status"].text;
        int status = 0;
        std::from_chars(text.data(), text.data() + text.size(), status);
        items.push_back({.text = item.source.empty() ? item.text : item.source,
                         .action = has_action ? item.children.front().name : "",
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

std::string error_in(const std::string &member, bool must_have_it, const JsonValue &body)
{
    const JsonValue *found = body.find(member);
    if (found == nullptr)
        return must_have_it ? "the response is not a JSON object with the member \"" + member + "\"" : "";
    if (found->children.empty() && relay::is_one_of(found->text, {"false", "null", "0", ""}))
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
    // If no option names a member, the receiver may answer anything. But a bulk API reports its failures in this one.
    if (!options.names_a_member() && response.excerpt.find(R"("errors")") == std::string::npos)
        return {};
    const Delivery &first = *deliveries.front();
    const bool needs_members = options.names_a_member() && transport::has_body(first.route->method) &&
                               (deliveries.size() > 1 || first.content->event_type != ping_type) &&
                               !first.has_effect(Effect::truncate);
    JsonValue body;
    try {
        body = read_json_response(response.excerpt);
    } catch (const JsonError &error) {
        // An object may report a failure in the part that could not be read.
        if (needs_members || trimmed(response.excerpt).starts_with('{'))
            response.error = std::string("the response is not valid JSON: ") + error.what();
        return {};
    }
    if (!options.items_member.empty()) {
        std::vector<HttpResponse> items;
        for (const Item &item : items_in(body[options.items_member]))
            if (needs_members || item.status / 100 > 2)
                items.push_back(response_of(item, first));
        if (needs_members || !items.empty())
            return judge_items(std::move(items), options.items_member, deliveries.size(), response);
    }
    if (!options.error_member.empty())
        response.error = error_in(options.error_member, needs_members, body);
    else if (!options.names_a_member())
        response.error = error_in("errors", false, body);
    return {};
}

} // namespace outbox::webhook
