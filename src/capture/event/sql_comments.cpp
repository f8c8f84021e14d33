#include "capture/event/sql_comments.hpp"

#include <algorithm>
#include <charconv>

namespace outbox::capture {

namespace {

bool is_sql_space(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

// In every server encoding, all bytes of a multibyte character have the high bit.
bool starts_word(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' || static_cast<unsigned char>(c) >= 0x80;
}

bool continues_word(char c)
{
    return starts_word(c) || (c >= '0' && c <= '9');
}

bool is_in_tag_name(char c)
{
    return continues_word(c) || c == '.' || c == '-' || c == '%';
}

// Each of these removes what it takes from the start of the text.

std::string_view take_bytes(std::string_view &text, std::size_t count)
{
    const std::string_view taken = text.substr(0, count);
    text.remove_prefix(taken.size());
    return taken;
}

bool take_prefix(std::string_view &text, std::string_view prefix)
{
    // Most calls fail at the first byte, which saves a call of memcmp().
    if (!text.starts_with(prefix.front()) || !text.starts_with(prefix))
        return false;
    text.remove_prefix(prefix.size());
    return true;
}

template <typename F>
std::string_view take_while(std::string_view &text, F matches)
{
    return take_bytes(text, static_cast<std::size_t>(std::ranges::find_if_not(text, matches) - text.begin()));
}

void take_through(std::string_view &text, std::string_view end)
{
    take_bytes(text, text.find(end));
    take_prefix(text, end);
}

std::string_view take_until_quote(std::string_view &text, Backslash backslash)
{
    if (backslash == Backslash::literal)
        return take_bytes(text, text.find('\''));
    std::size_t end = 0;
    while (end < text.size() && text[end] != '\'')
        end += text[end] == '\\' ? 2U : 1U;
    return take_bytes(text, end);
}

// To the server, a line comment is whitespace.
void take_whitespace(std::string_view &sql)
{
    for (take_while(sql, is_sql_space); sql.starts_with("--"); take_while(sql, is_sql_space))
        take_bytes(sql, sql.find_first_of("\r\n"));
}

// A string keeps its kind after a doubled quote, and when it continues on a later line.
void take_string(std::string_view &sql, Backslash backslash)
{
    while (take_prefix(sql, "'")) {
        take_until_quote(sql, backslash);
        take_prefix(sql, "'");
        take_whitespace(sql);
    }
}

// Also takes the string that the word is a prefix of.
void take_word(std::string_view &sql)
{
    const std::string_view word = take_while(sql, [](char c) { return continues_word(c) || c == '$'; });
    if (word == "e" || word == "E")
        take_string(sql, Backslash::escape);
    else if (word == "b" || word == "B" || word == "x" || word == "X")
        take_string(sql, Backslash::literal);
}

// A dollar-quoted string, or only the sign of a parameter.
void take_dollar(std::string_view &sql)
{
    std::string_view rest = sql.substr(1);
    if (!rest.empty() && starts_word(rest.front()))
        take_while(rest, continues_word);
    if (take_prefix(rest, "$"))
        take_through(sql, take_bytes(sql, sql.size() - rest.size()));
    else
        sql.remove_prefix(1);
}

// Starts inside a block comment, and returns its content. Comments nest.
std::string_view take_comment(std::string_view &sql)
{
    const std::string_view start = sql;
    for (std::size_t depth = 1; !sql.empty();) {
        take_while(sql, [](char c) { return c != '/' && c != '*'; });
        if (take_prefix(sql, "/*"))
            ++depth;
        else if (!take_prefix(sql, "*/"))
            take_bytes(sql, 1);
        else if (--depth == 0)
            return start.substr(0, start.size() - sql.size() - 2);
    }
    return {};
}

std::optional<std::string_view> take_next_comment(std::string_view &sql, Backslash backslash)
{
    for (take_whitespace(sql); !sql.empty(); take_whitespace(sql)) {
        if (starts_word(sql.front()))
            take_word(sql);
        else if (sql.front() == '\'')
            take_string(sql, backslash);
        else if (sql.front() == '$')
            take_dollar(sql);
        else if (take_prefix(sql, "\""))
            take_through(sql, "\"");
        else if (take_prefix(sql, "/*"))
            return take_comment(sql);
        else
            sql.remove_prefix(1);
    }
    return std::nullopt;
}

CommentTag with_occurrence(const CommentTag &tag, std::string_view value)
{
    using enum CommentTag::State;
    const bool differs = tag.state == ambiguous || (tag.state == found && tag.value != value);
    return differs ? CommentTag{ambiguous, {}} : CommentTag{found, value};
}

std::optional<std::string_view> take_quoted_value(std::string_view &comment, std::string_view end)
{
    const std::string_view value = take_until_quote(comment, Backslash::escape);
    return take_prefix(comment, end) ? std::optional(value) : std::nullopt;
}

// The Python libraries of sqlcommenter and OpenTelemetry quote only strings, and write other values as repr() does.
std::optional<std::string_view> take_tag_value(std::string_view &comment)
{
    if (take_prefix(comment, "'"))
        return take_quoted_value(comment, "'");
    if (take_prefix(comment, "UUID('"))
        return take_quoted_value(comment, "')");
    const std::string_view word = take_while(comment, is_in_tag_name);
    return word == "None" ? "" : word;
}

// Nothing, unless the whole comment is a list of name='value'. Prose may quote a tag. So may a value in Rails' legacy
// format, name:value, which escapes nothing.
std::optional<CommentTag> with_comment(CommentTag tag, std::string_view comment, std::string_view name)
{
    do {
        take_while(comment, is_sql_space);
        const std::string_view key = take_while(comment, is_in_tag_name);
        if (key.empty() || !take_prefix(comment, "="))
            return std::nullopt;
        const std::optional<std::string_view> value = take_tag_value(comment);
        if (!value)
            return std::nullopt;
        if (key == name)
            tag = with_occurrence(tag, *value);
        take_while(comment, is_sql_space);
    } while (take_prefix(comment, ","));
    return comment.empty() ? std::optional(tag) : std::nullopt;
}

bool seems_to_have_tag(std::string_view comment, std::string_view name)
{
    while (!comment.empty()) {
        const std::string_view key = take_while(comment, is_in_tag_name);
        const std::string_view separator = take_bytes(comment, 1);
        if (key == name && (separator == ":" || separator == "="))
            return true;
    }
    return false;
}

} // namespace

CommentTag find_comment_tag(std::string_view sql, std::string_view name, Backslash backslash)
{
    CommentTag tag;
    if (sql.find(name) == std::string_view::npos)
        return tag;
    while (const auto comment = take_next_comment(sql, backslash)) {
        if (const auto read = with_comment(tag, *comment, name))
            tag = *read;
        else if (tag.state == CommentTag::State::absent && seems_to_have_tag(*comment, name))
            tag.state = CommentTag::State::malformed;
    }
    return tag;
}

bool is_tag_name(std::string_view name)
{
    return std::ranges::all_of(name, is_in_tag_name);
}

std::optional<std::string_view> decode_tag_value(std::string_view value, std::span<char> buffer)
{
    std::size_t size = 0;
    while (!value.empty()) {
        unsigned char byte = 0;
        // The Python libraries double the sign for psycopg, which leaves it so in a statement without parameters.
        if (take_prefix(value, "%%") || take_prefix(value, "%")) {
            const std::string_view digits = take_bytes(value, 2);
            if (std::from_chars(digits.data(), digits.data() + digits.size(), byte, 16).ptr - digits.data() != 2)
                return std::nullopt;
        } else {
            byte = static_cast<unsigned char>(take_bytes(value, value.starts_with("\\'") ? 2 : 1).back());
        }
        if (byte < ' ' || byte == 0x7F || size == buffer.size())
            return std::nullopt;
        buffer[size++] = static_cast<char>(byte);
    }
    return std::string_view(buffer.data(), size);
}

} // namespace outbox::capture
