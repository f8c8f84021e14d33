#include "transport/amqp/properties.hpp"

#include "transport/amqp/frame_stream.hpp"

#include <array>
#include <bit>
#include <charconv>

namespace outbox::transport {

namespace {

constexpr std::size_t class_and_weight = 4;

std::string digits_of(auto number)
{
    std::array<char, 32> digits{};
    return {digits.begin(), std::to_chars(digits.begin(), digits.end(), number).ptr};
}

std::optional<std::string> read_field(WireReader &table)
{
    constexpr std::size_t decimal_size = 5;
    switch (table.number<std::uint8_t>()) {
    case AMQP_FIELD_KIND_UTF8:
    case AMQP_FIELD_KIND_BYTES:
        return std::string(table.long_string());
    case AMQP_FIELD_KIND_I8:
        return digits_of(table.number<std::int8_t>());
    case AMQP_FIELD_KIND_I16:
        return digits_of(table.number<std::int16_t>());
    case AMQP_FIELD_KIND_I32:
        return digits_of(table.number<std::int32_t>());
    case AMQP_FIELD_KIND_I64:
        return digits_of(table.number<std::int64_t>());
    case AMQP_FIELD_KIND_U8:
        return digits_of(table.number<std::uint8_t>());
    case AMQP_FIELD_KIND_U16:
        return digits_of(table.number<std::uint16_t>());
    case AMQP_FIELD_KIND_U32:
        return digits_of(table.number<std::uint32_t>());
    case AMQP_FIELD_KIND_TIMESTAMP:
        return digits_of(table.number<std::uint64_t>());
    case AMQP_FIELD_KIND_BOOLEAN:
        return table.number<std::uint8_t>() != 0 ? "true" : "false";
    case AMQP_FIELD_KIND_F32:
        return digits_of(std::bit_cast<float>(table.number<std::uint32_t>()));
    case AMQP_FIELD_KIND_F64:
        return digits_of(std::bit_cast<double>(table.number<std::uint64_t>()));
    case AMQP_FIELD_KIND_U64:
        table.take(sizeof(std::uint64_t));
        return std::nullopt;
    case AMQP_FIELD_KIND_DECIMAL:
        table.take(decimal_size);
        return std::nullopt;
    case AMQP_FIELD_KIND_ARRAY:
    case AMQP_FIELD_KIND_TABLE:
        table.long_string();
        return std::nullopt;
    case AMQP_FIELD_KIND_VOID:
        return std::nullopt;
    default:
        throw BadFrame("a header of an unknown type");
    }
}

} // namespace

std::uint64_t body_size_of(std::string_view header_frame)
{
    WireReader frame(header_frame);
    frame.take(class_and_weight);
    return frame.number<std::uint64_t>();
}

// The properties that the flags name follow them, in the order of the flags.
Properties properties_of(std::string_view header_frame)
{
    WireReader frame(header_frame);
    frame.take(class_and_weight + sizeof(std::uint64_t));
    const auto flags = frame.number<std::uint16_t>();
    const auto has = [&](unsigned flag) { return (flags & flag) != 0; };
    const auto text = [&](unsigned flag) { return has(flag) ? frame.short_string() : std::string_view(); };
    Properties properties;
    properties.content_type = text(AMQP_BASIC_CONTENT_TYPE_FLAG);
    properties.content_encoding = text(AMQP_BASIC_CONTENT_ENCODING_FLAG);
    properties.headers = has(AMQP_BASIC_HEADERS_FLAG) ? frame.long_string() : std::string_view();
    for (const unsigned flag : {AMQP_BASIC_DELIVERY_MODE_FLAG, AMQP_BASIC_PRIORITY_FLAG})
        frame.take(has(flag) ? 1 : 0);
    for (const unsigned flag : {AMQP_BASIC_CORRELATION_ID_FLAG, AMQP_BASIC_REPLY_TO_FLAG, AMQP_BASIC_EXPIRATION_FLAG})
        text(flag);
    properties.message_id = text(AMQP_BASIC_MESSAGE_ID_FLAG);
    properties.timestamp = has(AMQP_BASIC_TIMESTAMP_FLAG) ? frame.number<std::uint64_t>() : 0;
    properties.type = text(AMQP_BASIC_TYPE_FLAG);
    return properties;
}

std::vector<std::pair<std::string, std::string>> scalars_of(std::string_view table)
{
    std::vector<std::pair<std::string, std::string>> scalars;
    for (WireReader entries(table); !entries.rest().empty();) {
        const std::string_view name = entries.short_string();
        if (std::optional<std::string> text = read_field(entries))
            scalars.emplace_back(name, std::move(*text));
    }
    return scalars;
}

} // namespace outbox::transport
