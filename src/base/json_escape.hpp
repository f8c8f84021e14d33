// Finds the bytes of a JSON string that need an escape. Plain C++.
#pragma once

#include <cstdint>
#include <cstring>
#include <string_view>

namespace outbox {

// The same bytes as in PostgreSQL's escape_json().
constexpr bool needs_json_escape(char c)
{
    return static_cast<unsigned char>(c) < ' ' || c == '"' || c == '\\';
}

// Tests eight bytes at a time. Subtracting n from a byte below n sets its high bit.
constexpr bool any_needs_json_escape(std::uint64_t bytes)
{
    constexpr std::uint64_t ones = 0x0101010101010101;
    const auto below = [](std::uint64_t word, unsigned char limit) { return (word - ones * limit) & ~word; };
    return ((below(bytes, ' ') | below(bytes ^ ones * '"', 1) | below(bytes ^ ones * '\\', 1)) & ones * 0x80) != 0;
}

// The number of bytes before the first one that needs an escape.
inline std::size_t plain_json_prefix(std::string_view text)
{
    std::size_t plain = 0;
    for (std::uint64_t word = 0; plain + sizeof word <= text.size(); plain += sizeof word) {
        std::memcpy(&word, text.data() + plain, sizeof word);
        if (any_needs_json_escape(word))
            break;
    }
    while (plain < text.size() && !needs_json_escape(text[plain]))
        ++plain;
    return plain;
}

} // namespace outbox
