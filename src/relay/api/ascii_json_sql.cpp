// outbox.ascii_json(), for transforms. In SQL, these escapes take a row per character, and a megabyte takes seconds.
// Server regime.
#include "pg/extension.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
}

namespace {

void append_escape(StringInfo out, pg_wchar unit)
{
    const char bytes[] = {static_cast<char>(unit >> 8), static_cast<char>(unit)};
    char escape[] = "\\u0000";
    (void)hex_encode(bytes, sizeof(bytes), escape + 2);
    appendBinaryStringInfo(out, escape, sizeof(escape) - 1);
}

void append_character(StringInfo out, pg_wchar code)
{
    if (code <= '~') {
        appendStringInfoCharMacro(out, static_cast<char>(code));
    } else if (code <= 0xFFFF) {
        append_escape(out, code);
    } else { // The server has a function that joins a surrogate pair of UTF-16, but none that makes one.
        append_escape(out, 0xD800 + ((code - 0x10000) >> 10));
        append_escape(out, 0xDC00 + (code & 0x3FF));
    }
}

} // namespace

OUTBOX_SQL_FUNCTION(outbox_ascii_json)

// The text of jsonb has other characters than ASCII only inside strings, so it needs no parsing.
Datum outbox_ascii_json(PG_FUNCTION_ARGS)
{
    Jsonb *value = PG_GETARG_JSONB_P(0);
    const char *json = JsonbToCString(nullptr, &value->root, VARSIZE(value));
    const auto *next =
        reinterpret_cast<const unsigned char *>(pg_server_to_any(json, static_cast<int>(strlen(json)), PG_UTF8));
    StringInfoData out;
    initStringInfo(&out);
    for (; *next != '\0'; next += pg_utf_mblen(next)) {
        CHECK_FOR_INTERRUPTS();
        append_character(&out, utf8_to_unicode(next));
    }
    PG_RETURN_TEXT_P(cstring_to_text_with_len(out.data, out.len));
}
