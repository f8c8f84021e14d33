#include "inbox/decoder.hpp"

#include "base/json_text.hpp"
#include "inbox/formats.hpp"
#include "inbox/message_text.hpp"
#include "log/causation.hpp"
#include "pg/attempt.hpp"
#include "pg/encoding.hpp"
#include "pg/temporary_memory.hpp"
#include "pg/text_view.hpp"
#include "relay/store/parked_table.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
}

namespace outbox::inbox {

namespace {

std::string bytea_literal(std::string_view bytes)
{
    std::string literal = "\\x" + std::string(2 * bytes.size(), '\0');
    hex_encode(bytes.data(), bytes.size(), &literal[2]);
    return literal;
}

std::optional<std::string_view> in_utf8(const pg::Value &value)
{
    return value ? std::optional(pg::call([&] { return pg::to_utf8(*value); })) : std::nullopt;
}

bool is_ascii(const std::string &bytes)
{
    return std::ranges::all_of(bytes, [](unsigned char byte) { return byte > 0 && byte < 0x80; });
}

// Bytes that are not text in this database become hexadecimal, so that distinct IDs stay distinct.
void make_storable(std::string &bytes)
{
    if (is_ascii(bytes))
        return;
    const pg::Value text = relay::in_database(bytes.substr(0, bytes.find('\0')));
    bytes = in_utf8(text) == bytes ? *text : bytea_literal(bytes);
}

// Calls visit(name, text) for the properties that are text.
void for_each_text(auto &message, const auto &visit)
{
    visit("routing_key", message.routing_key);
    visit("message_id", message.message_id);
    visit("type", message.type);
    visit("content_type", message.content_type);
    visit("content_encoding", message.content_encoding);
}

transport::Incoming with_storable_text(transport::Incoming message)
{
    for_each_text(message, [](std::string_view, std::string &text) { make_storable(text); });
    for (auto &[name, value] : message.headers) {
        make_storable(name);
        make_storable(value);
    }
    return message;
}

RawMessage raw_message(const transport::Incoming &message)
{
    std::string json = "{\"size\":" + std::to_string(message.size);
    if (message.timestamp != 0)
        json += ",\"timestamp\":" + std::to_string(message.timestamp);
    for_each_text(message, [&](std::string_view name, const std::string &text) {
        if (!text.empty() || name == "routing_key")
            relay::append_json_member(json, name, text);
    });
    json.append(",\"headers\":").append(headers_json(message)).append("}");
    return {bytea_literal(message.body), json};
}

InboxItem item_of(DecodedEvent &decoded, const InboxOptions &options)
{
    const log::EventView event{.event_type = in_utf8(decoded.event_type).value_or(""),
                               .entity_type = in_utf8(decoded.entity_type),
                               .ordering_key = in_utf8(decoded.ordering_key),
                               .initiator_type = in_utf8(decoded.initiator_type).value_or("")};
    if (!options.shared.filter.passes(event))
        return {.kind = InboxItem::Kind::filtered};
    if (const relay::OrderingKey key = relay::ordering_key_of(event); key && !decoded.key_hash)
        decoded.key_hash = static_cast<std::int64_t>(*key);
    return {.id = std::move(decoded.id),
            .key_hash = decoded.key_hash,
            .envelope = std::move(decoded.envelope),
            .depth = std::clamp(decoded.depth, 0, log::max_depth),
            .origin = Origin::of(decoded.workspace_id.value_or(""), event.event_type)};
}

// A body that could not be parsed may be in a form that a header or a property names.
InboxItem dead_letter_of(const transport::Incoming &message, const char *error, bool is_parsed)
{
    constexpr int longest_error = 500;
    std::string problem(error, pg_mbcharcliplen(error, static_cast<int>(strlen(error)), longest_error));
    const std::string encoding = header_of(message, "compression").value_or(message.content_encoding);
    if (!is_parsed && !encoding.empty())
        problem += " (encoded as " + encoding + ")";
    return {.kind = InboxItem::Kind::invalid,
            .failure = relay::HandlerFailure{.error = std::string(*in_utf8(problem)), .permanent = true},
            .raw = raw_message(message)};
}

Decoded decode_in_current_memory(const transport::Incoming &received, const InboxOptions &options)
{
    const transport::Incoming message = with_storable_text(received);
    Decoded decoded;
    std::vector<DecodedEvent> events;
    bool is_parsed = false;
    const auto read = [&] {
        if (message.lacks_properties)
            refuse_message("the message's AMQP properties are invalid, or larger than 1 MB");
        std::string text = text_of_body(message);
        decoded.size = text.size();
        const ParsedBody body(std::move(text));
        is_parsed = true;
        events = events_of(message, body, options);
    };
    if (const ErrorData *error = pg::call([&] { return pg::attempt([&] { pg::entry(read); }); }))
        decoded.items.push_back(dead_letter_of(message, error->message, is_parsed));
    std::size_t envelopes = 0;
    for (DecodedEvent &event : events)
        envelopes += decoded.items.emplace_back(item_of(event, options)).envelope.size();
    decoded.size = std::max(decoded.size, envelopes);
    return decoded;
}

} // namespace

transport::Incoming restored(const RawMessage &stored)
{
    transport::Incoming message;
    for (const auto &[name, text] : pg::select<std::string, std::string>(
             "SELECT key, value FROM jsonb_each_text($1::jsonb - 'headers')", {stored.properties})) {
        for_each_text(message, [&, &name = name, &text = text](std::string_view known, std::string &member) {
            if (known == name)
                member = pg::utf8(text);
        });
        if (name == "size" || name == "timestamp")
            (name == "size" ? message.size : message.timestamp) = std::stoull(text);
    }
    for (const auto &[name, text] : pg::select<std::string, std::string>(
             "SELECT key, value FROM jsonb_each_text($1::jsonb -> 'headers')", {stored.properties}))
        message.headers.emplace_back(pg::utf8(name), pg::utf8(text));
    message.body = pg::call([&] {
        return pg::view_of(DatumGetByteaPP(DirectFunctionCall1(byteain, CStringGetDatum(stored.body.c_str()))));
    });
    return message;
}

Decoded decode(const transport::Incoming &message, const InboxOptions &options)
{
    return pg::in_temporary_memory([&] { return decode_in_current_memory(message, options); });
}

} // namespace outbox::inbox
