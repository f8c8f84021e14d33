#include "relay/message/envelope.hpp"

#include "base/json_text.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/message/replayed.hpp"

namespace outbox::relay {

namespace {

void append_members(std::string &text, const log::EventView &event)
{
    text.reserve(text.size() + event.payload.size() + envelope_overhead);
    TextWriter json(text);
    json.put(R"({"version":"1.0","id":")");
    json.put_number(event.id.value);
    json.put(R"(","event_id":)");
    put_json_string(json, event.event_id);
    json.put(R"(,"event_type":)");
    put_json_string(json, event.event_type);
    json.put(R"(,"entity_type":)");
    put_json_string(json, event.entity_type);
    json.put(R"(,"entity_id":)");
    put_json_string(json, event.entity_id);
    json.put(R"(,"payload":)");
    json.flush().append(event.payload);
    json.put(R"(,"workspace_id":)");
    put_json_string(json, event.workspace_id);
    json.put(R"(,"project_id":)");
    put_json_string(json, event.project_id);
    json.put(R"(,"initiator_id":)");
    put_json_string(json, event.initiator_id);
    json.put(R"(,"initiator_type":)");
    put_json_string(json, event.initiator_type);
    json.put(R"(,"schema_version":)");
    put_json_string(json, event.schema_version);
    json.put(R"(,"transaction_id":")");
    json.put_number(event.xid);
    json.put(R"(","created_at":")");
    put_timestamp(json, event.created_at);
    json.put("\"");
    if (const auto job = replay_of(event)) {
        json.put(R"(,"replay":)");
        json.put_number(*job);
    }
    json.flush();
}

} // namespace

void append_envelope(std::string &json, const log::EventView &event)
{
    append_members(json, event);
    json += '}';
}

void append_envelope_with_headers(std::string &json, const log::EventView &event)
{
    append_members(json, event);
    if (event.ordering_key)
        append_json_member(json, "key_hash", key_hash_text(ordering_key_of(event).value()));
    json += ",\"headers\":";
    json += event.headers.value_or("null");
    json += '}';
}

} // namespace outbox::relay
