// The tags in the block comments of a query string, in the sqlcommenter format. Plain C++ that neither allocates nor
// throws.
//
// Only what the server takes for a comment may count, or a value could pose as a tag. The server's own lexer cannot
// help: it does not report comments, copies every literal, and would repeat its notices.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string_view>

namespace outbox::capture {

// What a backslash is in a string without a prefix. It is literal with standard_conforming_strings.
enum class Backslash : std::uint8_t { literal, escape };

struct CommentTag {
    enum class State : std::uint8_t {
        absent,
        found,
        malformed, // only a comment of another format has it
        ambiguous, // it has several values
    };

    State state = State::absent;
    std::string_view value; // still encoded; empty unless found

    bool operator==(const CommentTag &) const = default;
};

// The result is meaningful for SQL that the server has parsed without an error.
CommentTag find_comment_tag(std::string_view sql, std::string_view name, Backslash backslash);

bool is_tag_name(std::string_view name);

// Writes the value's bytes into the buffer. Nothing: they do not fit or have a control character, or an escape is bad.
std::optional<std::string_view> decode_tag_value(std::string_view value, std::span<char> buffer);

} // namespace outbox::capture
