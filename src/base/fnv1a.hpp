// The 64-bit FNV-1a hash. Its results are stored and sent, so they must never change. Plain C++.
#pragma once

#include <cstdint>
#include <string_view>

namespace outbox {

inline constexpr std::uint64_t fnv1a_start = 0xcbf29ce484222325;

// Pass an earlier result as `hash` to continue it.
constexpr std::uint64_t fnv1a(std::string_view bytes, std::uint64_t hash = fnv1a_start)
{
    for (const char byte : bytes)
        hash = (hash ^ static_cast<unsigned char>(byte)) * 0x100000001b3;
    return hash;
}

} // namespace outbox
