#include "relay/webhook/mirror.hpp"

#include "log/header_names.hpp"
#include "relay/message/audience.hpp"

namespace outbox::webhook {

namespace {

// A rule can give TRUNCATE any verb, so only the payload tells. The second form has been stored as jsonb at a source.
// A tenant gets outbox.uncaptured with that payload too.
bool is_truncation(const log::EventView &event)
{
    return event.entity_type && !event.entity_id && event.event_type != "outbox.uncaptured" &&
           (event.payload == R"({"data":{},"previous_attributes":{}})" ||
            event.payload == R"({"data": {}, "previous_attributes": {}})");
}

// An application may emit other events about the same entity.
bool has_state_of_row(const log::EventView &event)
{
    return event.payload.starts_with(R"({"data":)") &&
           event.payload.rfind(R"("previous_attributes":)") != std::string_view::npos;
}

} // namespace

MirrorChange mirror_change_of(const log::EventView &event)
{
    MirrorChange change{.entity_type = std::string(event.entity_type.value_or(""))};
    const bool is_replayed = relay::integer_header(event, "outbox-replay").has_value();
    if (is_truncation(event)) {
        const bool is_partial = is_replayed || relay::find_header<bool>(event, log::partial_header).has_value();
        change.effect = is_partial ? Effect::partial_truncate : Effect::truncate;
    } else if (event.entity_id) {
        change.effect = !has_state_of_row(event) ? Effect::none : is_replayed ? Effect::replayed_row : Effect::row;
        change.entity_id = *event.entity_id;
    }
    return change;
}

} // namespace outbox::webhook
