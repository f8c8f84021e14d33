// outbox.inflate(): decompresses a message body for outbox.decode_message().
#include "pg/guard.hpp"

#define ZLIB_CONST
#include <zlib.h>

extern "C" {
#include "miscadmin.h"
#include "utils/builtins.h"
}

OUTBOX_SQL_FUNCTION(outbox_inflate)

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

} // namespace

} // namespace outbox::inbox

Datum outbox_inflate(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    const bytea *compressed = PG_GETARG_BYTEA_PP(0);
    PG_RETURN_BYTEA_P(pg::entry([&] {
        const std::string body =
            inbox::inflated({VARDATA_ANY(compressed), VARSIZE_ANY_EXHDR(compressed)}, PG_GETARG_INT64(1));
        return pg::call([&] { return cstring_to_text_with_len(body.data(), static_cast<int>(body.size())); });
    }));
}
