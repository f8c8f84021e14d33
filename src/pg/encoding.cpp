#include "pg/encoding.hpp"

#include "pg/guard.hpp"

#include <climits>

extern "C" {
#include "catalog/namespace.h"
#include "mb/pg_wchar.h"
#include "utils/memutils.h"
}

namespace outbox::pg {

namespace {

// Converts the text up to its first character without an equivalent, and returns how many of its bytes that were. The
// output ends with a NUL.
int convert_some(std::string_view text, int from, int to, char *out)
{
    const int size = static_cast<int>(std::min<std::size_t>(text.size(), INT_MAX / MAX_CONVERSION_GROWTH - 1));

    // SQL_ASCII promises nothing: what happens to be UTF-8 is taken as it is.
    if (from == PG_SQL_ASCII) {
        const int valid = pg_encoding_verifymbstr(PG_UTF8, text.data(), size);
        std::memcpy(out, text.data(), valid);
        out[valid] = '\0';
        return valid;
    }

    static std::array<Oid, 2> conversions{}; // one for each direction
    Oid &conversion = conversions[to == PG_UTF8 ? 1 : 0];
    if (!OidIsValid(conversion))
        conversion = FindDefaultConversionProc(from, to);
    if (!OidIsValid(conversion))
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_FUNCTION),
                errmsg("default conversion function for encoding \"%s\" to \"%s\" does not exist",
                       pg_encoding_to_char(from), pg_encoding_to_char(to)),
                errdetail("Events are published as UTF-8."), errhint("Create the conversion again."));
    return pg_do_encoding_conversion_buf(
        conversion, from, to, reinterpret_cast<unsigned char *>(const_cast<char *>(text.data())), size,
        reinterpret_cast<unsigned char *>(out), size * MAX_CONVERSION_GROWTH + 1, true);
}

// The replacement must have at most MAX_CONVERSION_GROWTH bytes, which is the room for each character.
std::string_view convert(std::string_view text, int from, int to, std::string_view replacement)
{
    auto *buffer =
        static_cast<char *>(MemoryContextAllocHuge(CurrentMemoryContext, text.size() * MAX_CONVERSION_GROWTH + 1));
    char *end = buffer;
    while (!text.empty()) {
        const int converted = convert_some(text, from, to, end);
        text.remove_prefix(converted);
        end += std::strlen(end);
        if (converted == 0) {
            end = std::ranges::copy(replacement, end).out;
            text.remove_prefix(std::min<std::size_t>(pg_encoding_mblen(from, text.data()), text.size()));
        }
    }
    return {buffer, static_cast<std::size_t>(end - buffer)};
}

} // namespace

std::string_view to_utf8(std::string_view text)
{
    if (GetDatabaseEncoding() == PG_UTF8 || text.empty())
        return text;
    return convert(text, GetDatabaseEncoding(), PG_UTF8, "\xEF\xBF\xBD");
}

std::string_view from_utf8(std::string_view text)
{
    if (GetDatabaseEncoding() == PG_UTF8 || GetDatabaseEncoding() == PG_SQL_ASCII || text.empty())
        return text;
    return convert(text, PG_UTF8, GetDatabaseEncoding(), "?");
}

std::string utf8(const std::string &text)
{
    return call([&] { return pg_server_to_any(text.c_str(), static_cast<int>(text.size()), PG_UTF8); });
}

void make_utf8(char *text)
{
    const char *end = text + std::strlen(text);
    while (text < end) {
        const int length = pg_encoding_verifymbchar(PG_UTF8, text, static_cast<int>(end - text));
        if (length < 0)
            *text = '?';
        text += std::max(length, 1);
    }
}

} // namespace outbox::pg
