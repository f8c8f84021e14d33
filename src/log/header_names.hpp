// The names of the headers that a message has of its own, which an emitter's headers cannot have. Whoever passes the
// headers of a received message on would else give the new event what was true of the old one: its entity, who made it,
// that it came late. Plain C++.
#pragma once

#include <algorithm>
#include <iterator>
#include <string_view>

namespace outbox::log {

// On the event of a TRUNCATE that has left other tables of its entity type alone.
inline constexpr const char *partial_header = "outbox-partial";

// On an event that the SQL edition keeps: the IDs of that source and its pull, and its pull_order, as in
// "1f2e3d4c-2:17".
inline constexpr const char *pulled_header = "outbox-pulled";

// On the event of a row whose tenant has changed: "workspace", "project" or "both". Its previous_attributes and its
// initiator may belong to the other tenant.
inline constexpr const char *moved_header = "outbox-moved";
// With the same values, if the rule's queries may have seen the row in another tenant than the event's.
inline constexpr const char *moved_on_header = "outbox-moved-on";
// With the same values, on an event of a whole table: the kinds of tenant that its rows have.
inline constexpr const char *tenants_header = "outbox-tenants";

// Beside one of the first two, the fields of the event that tells the former tenant that the row is gone.
inline constexpr std::string_view former_header_prefix = "outbox-former-";
inline constexpr const char *former_event_type_header = "outbox-former-event-type";
inline constexpr const char *former_entity_id_header = "outbox-former-entity-id";
inline constexpr const char *former_ordering_key_header = "outbox-former-ordering-key";
inline constexpr const char *former_workspace_id_header = "outbox-former-workspace-id";
inline constexpr const char *former_project_id_header = "outbox-former-project-id";
inline constexpr const char *former_payload_header = "outbox-former-payload";

// Beside moved_header, the fields for the new tenant, where the rule's queries answer otherwise without the old row.
inline constexpr const char *arrival_event_type_header = "outbox-arrival-event-type";
inline constexpr const char *arrival_payload_header = "outbox-arrival-payload";

inline bool is_for_one_tenant(std::string_view name)
{
    return name.starts_with(former_header_prefix) || name.starts_with("outbox-arrival-");
}

inline bool is_own_header(std::string_view name)
{
    constexpr std::string_view names[] = {"created-at", "entity-type",  "entity-id",      "workspace-id",
                                          "project-id", "initiator-id", "initiator-type", "schema-version"};
    return name.starts_with("outbox-") || name.starts_with("cloudEvents") ||
           std::find(std::begin(names), std::end(names), name) != std::end(names);
}

// What RabbitMQ adds on delivery, dead-lettering, federation and shoveling.
inline bool is_broker_header(std::string_view name)
{
    constexpr std::string_view names[] = {"x-death", "x-delivery-count", "x-acquired-count", "x-stream-offset",
                                          "x-received-from"};
    return name.starts_with("x-first-death-") || name.starts_with("x-last-death-") || name.starts_with("x-shovelled") ||
           std::find(std::begin(names), std::end(names), name) != std::end(names);
}

} // namespace outbox::log
