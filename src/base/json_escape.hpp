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

// Tests 16 bytes at a time. The compiler uses the vector instructions that every x86-64 and ARM64 processor has.
using JsonBlock = unsigned char __attribute__((vector_size(16)));

inline bool any_needs_json_escape(JsonBlock bytes)
{
    const auto found = (bytes < ' ') | (bytes == '"') | (bytes == '\\');
    std::uint64_t halves[2];
    std::memcpy(halves, &found, sizeof halves);
    return (halves[0] | halves[1]) != 0;
}

// The number of bytes before the first one that needs an escape.
inline std::size_t plain_json_prefix(std::string_view text)
{
    std::size_t plain = 0;
    JsonBlock block{};
    for (; plain + sizeof block <= text.size(); plain += sizeof block) {
        std::memcpy(&block, text.data() + plain, sizeof block);
        if (any_needs_json_escape(block))
            break;
    }
    // The last block overlaps the one before it.
    if (text.size() >= sizeof block && plain + sizeof block > text.size()) {
        std::memcpy(&block, text.data() + text.size() - sizeof block, sizeof block);
        if (!any_needs_json_escape(block))
            return text.size();
    }
    while (plain < text.size() && !needs_json_escape(text[plain]))
        ++plain;
    return plain;
}

} // namespace outbox
