// What editors, web pages and shells do to text without showing it. No result quotes the text, which may be a secret.
#pragma once

#include <algorithm>
#include <bit>
#include <initializer_list>
#include <string>
#include <string_view>

namespace outbox {

inline bool contains_any(std::string_view text, std::initializer_list<std::string_view> parts)
{
    return std::ranges::any_of(parts, [&](std::string_view part) { return text.find(part) != std::string_view::npos; });
}

// A no-break space, a zero-width space or a byte order mark, in UTF-8.
inline bool has_invisible_character(std::string_view text)
{
    return contains_any(text, {"\xC2\xA0", "\xE2\x80\xAF", "\xE2\x80\x8B", "\xEF\xBB\xBF"});
}

inline bool has_typographic_quote(std::string_view text)
{
    return contains_any(text, {"\xE2\x80\x98", "\xE2\x80\x99", "\xE2\x80\x9C", "\xE2\x80\x9D"});
}

inline bool is_enclosed(std::string_view text)
{
    return text.size() > 1 && text.find_first_of("\"'<`") == 0 && text.find_last_of("\"'>`") == text.size() - 1;
}

inline bool has_unreplaced_variable(std::string_view text)
{
    const bool is_bare_name =
        text.size() > 3 && (text.starts_with('$') || (text.starts_with('%') && text.ends_with('%'))) &&
        text.find_first_not_of("ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_%", 1) == std::string_view::npos;
    return is_bare_name || text.starts_with("$(") || contains_any(text, {"${", "{{"});
}

inline bool is_utf16(std::string_view text)
{
    return text.starts_with("\xFF\xFE") || text.starts_with("\xFE\xFF") || text.find('\0') != std::string_view::npos;
}

// Checks only the lengths of the sequences, which is enough to recognize encodings such as Windows-1252.
inline bool looks_like_utf8(std::string_view text)
{
    int owed = 0; // continuation bytes
    for (const char byte : text) {
        const int ones = std::countl_one(static_cast<unsigned char>(byte));
        if ((ones == 1) != (owed > 0) || ones > 4)
            return false;
        owed = ones > 1 ? ones - 1 : owed - ones;
    }
    return owed == 0;
}

// The hint for text that a parser has refused, after a sentence on the likely cause if there is one.
inline std::string hint_with_cause(std::string_view text, const std::string &hint)
{
    if (is_utf16(text))
        return "The text seems to be UTF-16: save it as UTF-8. " + hint;
    if (has_invisible_character(text))
        return "The text has an invisible character, such as a no-break space: type it again. " + hint;
    if (has_typographic_quote(text))
        return "The text has typographic quotes. " + hint;
    if (is_enclosed(text))
        return "Remove the quotes or brackets around the text. " + hint;
    if (has_unreplaced_variable(text))
        return "The text has a variable that was not replaced. " + hint;
    return hint;
}

} // namespace outbox
