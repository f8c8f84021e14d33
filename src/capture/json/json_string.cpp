#include "capture/json/json_string.hpp"

#include "base/json_escape.hpp"

namespace outbox::capture {

namespace {

void write_escaped(StringInfo out, char c)
{
    switch (c) {
    case '\b':
        return append_bytes(out, "\\b", 2);
    case '\f':
        return append_bytes(out, "\\f", 2);
    case '\n':
        return append_bytes(out, "\\n", 2);
    case '\r':
        return append_bytes(out, "\\r", 2);
    case '\t':
        return append_bytes(out, "\\t", 2);
    case '"':
        return append_bytes(out, "\\\"", 2);
    case '\\':
        return append_bytes(out, "\\\\", 2);
    default:
        appendStringInfo(out, "\\u%04x", static_cast<unsigned char>(c));
    }
}

} // namespace

void write_json_string(StringInfo out, const char *string, std::size_t size)
{
    append_bytes(out, "\"", 1);
    while (size > 0) {
        const std::size_t plain = plain_json_prefix({string, size});
        append_bytes(out, string, static_cast<int>(plain));
        if (plain == size)
            break;
        write_escaped(out, string[plain]);
        string += plain + 1;
        size -= plain + 1;
    }
    append_bytes(out, "\"", 1);
}

} // namespace outbox::capture
