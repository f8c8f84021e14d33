#include "inbox/message_text.hpp"

#include "pg/guard.hpp"
#include "pg/settings.hpp"

#include <charconv>

#define ZLIB_CONST
#include <zlib.h>

extern "C" {
#include "catalog/pg_collation_d.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
}

namespace outbox::inbox {

namespace {

constexpr int gzip_or_zlib = MAX_WBITS + 32;

std::string inflated(std::string_view compressed, std::size_t limit)
{
    z_stream stream{.next_in = reinterpret_cast<const Bytef *>(compressed.data()),
                    .avail_in = static_cast<uInt>(compressed.size())};
    if (inflateInit2(&stream, gzip_or_zlib) != Z_OK)
        throw std::bad_alloc();
    const std::unique_ptr<z_stream, int (*)(z_stream *)> cleanup(&stream, inflateEnd);
    std::string body;
    std::array<char, 16'384> chunk{};
    for (int status = Z_OK; status != Z_STREAM_END || stream.avail_in > 0;) {
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
        if (status == Z_STREAM_END) // gzip data may have several members
            inflateReset(&stream);
        stream.next_out = reinterpret_cast<Bytef *>(chunk.data());
        stream.avail_out = chunk.size();
        status = inflate(&stream, Z_NO_FLUSH);
        if (status != Z_OK && status != Z_STREAM_END)
            throw pg::Error(std::string("could not decompress the message: ") +
                                (stream.msg != nullptr ? stream.msg : "it is incomplete"),
                            ERRCODE_INVALID_BINARY_REPRESENTATION);
        body.append(chunk.data(), chunk.size() - stream.avail_out);
        if (body.size() > limit)
            throw pg::Error("decompressed message exceeds outbox_relay.max_message_size",
                            ERRCODE_PROGRAM_LIMIT_EXCEEDED);
    }
    return body;
}

// Producers label compression in many ways, so its first bytes count. No JSON begins with them.
bool is_compressed(std::string_view body)
{
    constexpr std::array<std::string_view, 5> signatures{"\x1f\x8b", "\x78\x01", "\x78\x5e", "\x78\x9c", "\x78\xda"};
    return std::ranges::count(signatures, body.substr(0, 2)) > 0;
}

// Some clients send the label of Latin-1 by default, also with UTF-8. So it counts only for text that is not UTF-8.
std::string in_database_encoding(std::string_view body, const std::string &label)
{
    constexpr std::string_view byte_order_mark = "\xEF\xBB\xBF";
    const bool is_marked = body.starts_with(byte_order_mark);
    body.remove_prefix(is_marked ? byte_order_mark.size() : 0);
    const int size = static_cast<int>(body.size());
    const bool is_latin = !is_marked && pg_encoding_verifymbstr(PG_UTF8, body.data(), size) < size &&
                          matches(label, R"(iso-?8859-1\M|latin-?1|(windows-|cp)1252)");
    return std::string(pg::call([&] {
        std::string_view utf8 = body;
        if (is_latin) {
            const int encoding = label.find("1252") != std::string::npos ? PG_WIN1252 : PG_LATIN1;
            auto *bytes = reinterpret_cast<unsigned char *>(const_cast<char *>(body.data()));
            utf8 = reinterpret_cast<char *>(pg_do_encoding_conversion(bytes, size, encoding, PG_UTF8));
        }
        const char *converted = pg_any_to_server(utf8.data(), static_cast<int>(utf8.size()), PG_UTF8);
        return converted == utf8.data() ? utf8 : std::string_view(converted);
    }));
}

struct Extent {
    double exponents = 0; // their sum
    int depth = 0;
};

// It need not be right for text that is no JSON.
Extent extent_of(std::string_view json)
{
    Extent extent;
    int depth = 0;
    bool is_in_string = false;
    for (std::size_t at = 0; at < json.size(); ++at) {
        if (json[at] == '\\') {
            ++at;
        } else if (json[at] == '"') {
            is_in_string = !is_in_string;
        } else if (!is_in_string && (json[at] == 'e' || json[at] == 'E')) {
            const std::string_view rest = json.substr(std::min(json.find_first_not_of("+-", at + 1), json.size()));
            std::uint32_t exponent = 0; // the parser refuses a larger one
            std::from_chars(rest.data(), rest.data() + rest.size(), exponent);
            extent.exponents += exponent;
        } else if (!is_in_string) {
            depth += (json[at] == '[' || json[at] == '{') - (json[at] == ']' || json[at] == '}');
            extent.depth = std::max(extent.depth, depth);
        }
    }
    return extent;
}

} // namespace

void refuse_message(const std::string &cause)
{
    throw pg::Error(cause, ERRCODE_INVALID_TEXT_REPRESENTATION);
}

bool matches(const std::string &text, const char *pattern)
{
    return pg::call([&] {
        return DatumGetBool(DirectFunctionCall2Coll(texticregexeq, C_COLLATION_OID, CStringGetTextDatum(text.c_str()),
                                                    CStringGetTextDatum(pattern)));
    });
}

std::string text_of_body(const transport::Incoming &message)
{
    // Parsing takes about 150 bytes per value, and a million values compress to a few kilobytes.
    constexpr std::ptrdiff_t max_compressed_values = 300'000;
    // The parser's own limit is the stack, so a body that it has just accepted could still be too deep to be parked.
    constexpr int max_nesting = 1000;
    constexpr std::size_t spare_digits = 1'000'000;
    constexpr std::size_t digits_per_byte = 100;
    if (message.oversized())
        refuse_message("message of " + std::to_string(message.size) +
                       " bytes exceeded outbox_relay.max_message_size when it arrived, so only its start is kept; if "
                       "the queue has a dead-letter exchange, send it again from there");
    const std::size_t max_size = pg::settings::kilobytes(pg::settings::max_message_size);
    const bool compressed = is_compressed(message.body);
    const std::string plain = compressed ? inflated(message.body, max_size) : "";
    if (std::ranges::count(plain, ',') > max_compressed_values)
        refuse_message("decompressed message has more than " + std::to_string(max_compressed_values) +
                       " values or commas");
    std::string text =
        in_database_encoding(compressed ? plain : message.body, message.content_encoding + " " + message.content_type);
    const Extent extent = extent_of(text);
    if (extent.depth > max_nesting)
        refuse_message("message is nested more than " + std::to_string(max_nesting) + " levels deep");
    // jsonb prints 1e131071 with all its digits.
    if (extent.exponents > static_cast<double>(spare_digits + std::min(digits_per_byte * text.size(), max_size)))
        refuse_message("message has numbers with too many digits");
    return text;
}

} // namespace outbox::inbox
