// The kind of an event is a hash of the fields that a relay's filter reads. Plain C++.
#pragma once

#include <cstdint>
#include <string_view>

namespace outbox::log {

// Never 0.
inline std::uint32_t kind_of(std::string_view event_type, std::string_view entity_type, std::string_view initiator_type)
{
    const std::hash<std::string_view> hash;
    return static_cast<std::uint32_t>((hash(event_type) * 31 + hash(entity_type)) * 31 + hash(initiator_type)) | 1U;
}

} // namespace outbox::log
