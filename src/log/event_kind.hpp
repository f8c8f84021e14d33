// The kind of an event is a hash of the fields that a relay's filter reads. Plain C++.
#pragma once

#include "log/event.hpp"

namespace outbox::log {

// Never 0.
inline std::uint32_t kind_of(std::string_view event_type, std::string_view entity_type, std::string_view initiator_type)
{
    const std::hash<std::string_view> hash;
    return static_cast<std::uint32_t>((hash(event_type) * 31 + hash(entity_type)) * 31 + hash(initiator_type)) | 1U;
}

inline std::uint32_t kind_of(const EventView &event)
{
    return kind_of(event.event_type, event.entity_type.value_or(""), event.initiator_type);
}

} // namespace outbox::log
