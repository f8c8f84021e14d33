// Plain C++.
#pragma once

#include <cstdint>
#include <span>

namespace outbox::log {

// Turns the first 16 bytes of a digest into a UUID of version 8, which RFC 9562 reserves for custom formats.
inline void make_uuid_version_8(std::span<std::uint8_t> digest)
{
    digest[6] = static_cast<std::uint8_t>((digest[6] & 0x0FU) | 0x80U); // version
    digest[8] = static_cast<std::uint8_t>((digest[8] & 0x3FU) | 0x80U); // variant
}

} // namespace outbox::log
