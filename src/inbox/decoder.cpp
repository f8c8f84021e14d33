#include "inbox/decoder.hpp"

#include "base/json_text.hpp"
#include "log/causation.hpp"
#include "pg/encoding.hpp"
#include "relay/store/parked_table.hpp"

extern "C" {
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

// Bytes that are not text in this database become hexadecimal, so that distinct IDs stay distinct.
std::string storable(const std::string &bytes)
{
    if (std::ranges::all_of(bytes, [](unsigned char byte) { return byte > 0 && byte < 0x80; }))
        return bytes;
    const pg::Value text = relay::in_database(bytes.substr(0, bytes.find('\0')));
    return in_utf8(text) == bytes ? *text : bytea_literal(bytes);
}

} // namespace

RawMessage raw_message(const transport::Incoming &message)
{
    std::string json = "{\"size\":" + std::to_string(message.size);
    if (message.timestamp != 0)
        json += ",\"timestamp\":" + std::to_string(message.timestamp);
    relay::append_json_member(json, "routing_key", storable(message.routing_key));
    for (const auto &[name, value] :
         {std::pair("message_id", &message.message_id), std::pair("type", &message.type),
          std::pair("content_type", &message.content_type), std::pair("content_encoding", &message.content_encoding)})
        if (!value->empty())
            relay::append_json_member(json, name, storable(*value));
    json += ",\"headers\":{";
    for (const auto &[name, value] : message.headers) {
        relay::append_json_string(json.append(json.back() == '{' ? "" : ","), storable(name));
        relay::append_json_string(json.append(":"), storable(value));
    }
    return {bytea_literal(message.body), json + "}}"};
}

std::vector<InboxItem> decode(RawMessage message, const InboxOptions &options)
{
    using pg::Value;
    static pg::Query<Value, Value, Value, Value, Value, Value, KeyHash, std::optional<int>, Value, Value> select(R"sql(
        SELECT message_id, event, event ->> 'event_type', event ->> 'entity_type', ordering_key, event ->> 'initiator_type', key_hash, depth, error,
               event ->> 'workspace_id'
          FROM outbox.decode_message($1::bytea, $2::jsonb || jsonb_build_object('id_header', $5, 'include_headers', $6),
                                     string_to_array(nullif($3, ''), '.'), string_to_array(nullif($4, ''), '.')))sql");
    std::vector<InboxItem> items;
    for (auto &[id, envelope, event_type, entity_type, ordering_key, initiator_type, key_hash, depth, error, tenant] :
         select({message.body, message.properties, relay::in_database(options.id_path),
                 relay::in_database(options.key_path), relay::in_database(options.id_header),
                 options.include_headers})) {
        if (const auto problem = in_utf8(error))
            return {{.kind = InboxItem::Kind::invalid,
                     .failure = relay::HandlerFailure{.error = std::string(*problem), .permanent = true},
                     .raw = std::move(message)}};
        const log::EventView event{.event_type = in_utf8(event_type).value_or(""),
                                   .entity_type = in_utf8(entity_type),
                                   .ordering_key = in_utf8(ordering_key),
                                   .initiator_type = in_utf8(initiator_type).value_or("")};
        if (const relay::OrderingKey key = relay::ordering_key_of(event); key && !key_hash)
            key_hash = static_cast<std::int64_t>(*key);
        items.push_back(!options.shared.filter.passes(event)
                            ? InboxItem{.kind = InboxItem::Kind::filtered}
                            : InboxItem{.id = std::move(id).value(),
                                        .key_hash = key_hash,
                                        .envelope = std::move(envelope).value(),
                                        .depth = std::clamp(depth.value_or(0), 0, log::max_depth),
                                        .origin = Origin::of(tenant.value_or(""), event.event_type)});
    }
    return items;
}

} // namespace outbox::inbox
