// An event for one receiver, such as a webhook's ping, names it in a header. All others skip the event. Plain C++.
#pragma once

#include "log/event.hpp"
#include "relay/message/header_object.hpp"

namespace outbox::relay {

inline constexpr std::string_view to_relay_header = "outbox-to-relay";
inline constexpr std::string_view to_webhook_header = "outbox-to-webhook";

template <typename Value>
std::optional<Value> find_header(const log::EventView &event, std::string_view wanted)
{
    if (!event.headers || event.headers->find(wanted) == std::string_view::npos)
        return std::nullopt;
    Headers headers;
    append_header_object(headers, *event.headers);
    for (const auto &[name, value] : headers)
        if (name == wanted && std::holds_alternative<Value>(value))
            return std::get<Value>(value);
    return std::nullopt;
}

inline std::optional<std::int64_t> integer_header(const log::EventView &event, std::string_view wanted)
{
    return find_header<std::int64_t>(event, wanted);
}

inline bool is_for_relay(const log::EventView &event, int relay_id)
{
    return integer_header(event, to_relay_header).value_or(relay_id) == relay_id;
}

} // namespace outbox::relay
