#include "relay/message/tenancy.hpp"

#include "base/json_text.hpp"

#include <algorithm>

namespace outbox::relay {

namespace {

constexpr std::string_view payload_without_values = R"({"data":{},"previous_attributes":{}})";

// Capture and jobs write no header with a fraction.
std::string headers_for_tenant(const Headers &headers, std::string_view prefix)
{
    std::string json = "{";
    for (const auto &[name, value] : headers) {
        if (!name.starts_with(prefix) || log::is_for_one_tenant(name) || std::holds_alternative<double>(value))
            continue;
        if (json.size() > 1)
            json += ", ";
        append_json_string(json, name);
        json += ": ";
        if (const auto *string = std::get_if<std::string>(&value))
            append_json_string(json, *string);
        else if (const auto *number = std::get_if<std::int64_t>(&value))
            json += std::to_string(*number);
        else
            json += std::get<bool>(value) ? "true" : "false";
    }
    json += '}';
    return json;
}

} // namespace

Tenancy::Tenancy(const log::EventView &event) : event_(event)
{
    const auto mentions = [&](std::string_view name) {
        return event.headers.value_or("").find(name) != std::string_view::npos;
    };
    if (!mentions(log::moved_header) && !mentions(log::tenants_header)) // the first also finds moved_on_header
        return;
    append_header_object(headers_, event.headers.value_or("{}"));
    of_change_ = headers_for_tenant(headers_, "");
    without_context_ = headers_for_tenant(headers_, "outbox-");
}

std::optional<std::string_view> Tenancy::text(std::string_view header) const
{
    const auto found = std::ranges::find(headers_, header, &Headers::value_type::first);
    const auto *value = found != headers_.end() ? std::get_if<std::string>(&found->second) : nullptr;
    return value != nullptr ? std::optional<std::string_view>(*value) : std::nullopt;
}

// The recipient of a workspace still sees a move between its projects.
bool Tenancy::crosses(const Recipient &recipient, std::string_view header) const
{
    const auto kinds = text(header);
    return kinds && ((kinds != "project" && !recipient.workspace_id.empty()) ||
                     (kinds != "workspace" && !recipient.project_id.empty()));
}

bool Tenancy::was_owned_by(const Recipient &recipient) const
{
    return text(log::former_event_type_header) &&
           (recipient.workspace_id.empty() || former_workspace_id() == recipient.workspace_id) &&
           (recipient.project_id.empty() || former_project_id() == recipient.project_id);
}

// A partial TRUNCATE may have emptied only the table of another tenant's schema. A mirror holds it for an operator, but
// any other receiver would drop rows that still exist.
bool Tenancy::covers(const Recipient &recipient) const
{
    const auto kinds = text(log::tenants_header);
    const bool is_partial =
        std::ranges::count(headers_, std::string_view(log::partial_header), &Headers::value_type::first) > 0;
    return kinds && (kinds != "project" || recipient.workspace_id.empty()) &&
           (kinds != "workspace" || recipient.project_id.empty()) && (recipient.is_mirror || !is_partial);
}

SeenEvent Tenancy::seen_by(const Recipient &recipient) const
{
    if (headers_.empty() || (recipient.workspace_id.empty() && recipient.project_id.empty()))
        return {.event = event_};
    log::EventView seen = event_;
    seen.headers = of_change_;
    const bool has_foreign_data = crosses(recipient, log::moved_on_header);
    if (!has_foreign_data && !crosses(recipient, log::moved_header) && !concerns_all_tenants())
        return {.event = seen, .is_original = false};

    seen.initiator_id.reset();
    if (was_owned_by(recipient)) {
        seen.event_type = text(log::former_event_type_header).value_or("");
        seen.entity_id = text(log::former_entity_id_header);
        seen.ordering_key = text(log::former_ordering_key_header);
        seen.workspace_id = former_workspace_id();
        seen.project_id = former_project_id();
        seen.payload = text(log::former_payload_header).value_or(payload_without_values);
    } else if (has_foreign_data || concerns_all_tenants()) {
        const auto own = [&](std::string_view id) {
            return covers(recipient) && !id.empty() ? std::optional(id) : std::nullopt;
        };
        seen.workspace_id = own(recipient.workspace_id);
        seen.project_id = own(recipient.project_id);
        seen.payload = payload_without_values;
    } else {
        seen.event_type = text(log::arrival_event_type_header).value_or(seen.event_type);
        seen.payload = text(log::arrival_payload_header).value_or(seen.payload);
        return {.event = seen, .is_original = false, .hides_previous = true};
    }
    seen.headers = without_context_;
    return {.event = seen, .is_original = false};
}

} // namespace outbox::relay
