// Plain C++.
#pragma once

#include <string>
#include <string_view>

namespace outbox {

// Appends the byte as %XX. Each caller has its own set of bytes that need that.
inline void append_percent_encoded(std::string &text, unsigned char byte)
{
    constexpr std::string_view digits = "0123456789ABCDEF";
    text += {'%', digits[byte / 16], digits[byte % 16]};
}

} // namespace outbox
