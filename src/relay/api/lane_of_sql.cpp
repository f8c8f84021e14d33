// outbox.lane_of() and lane_of_key(): which lane of a relay an event belongs to, for the functions and views that show
// events. The lanes themselves ask the same two questions, the filter and lane_of(), of the same classes.
#include "pg/extension.hpp"
#include "pg/encoding.hpp"
#include "pg/guard.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/relay_view.hpp"

extern "C" {
#include "utils/builtins.h"
}

OUTBOX_SQL_FUNCTION(outbox_lane_of)
OUTBOX_SQL_FUNCTION(outbox_lane_of_key)
OUTBOX_SQL_FUNCTION(outbox_may_publish)

namespace outbox::relay {

namespace {

// A text in UTF-8, in the memory of the call.
struct Text {
    bool is_null;
    std::string_view value;
    std::optional<std::string_view> view() const
    {
        return is_null ? std::nullopt : std::optional<std::string_view>(value);
    }
};

Text text_of(FunctionCallInfo fcinfo, int number)
{
    if (PG_ARGISNULL(number))
        return {true, {}};
    const text *argument = PG_GETARG_TEXT_PP(number);
    return {false, pg::to_utf8({VARDATA_ANY(argument), VARSIZE_ANY_EXHDR(argument)})};
}

struct Texts {
    Text event_type, entity_type, entity_id, ordering_key, initiator_type;
};

Texts texts_of(FunctionCallInfo fcinfo)
{
    return {text_of(fcinfo, 2), text_of(fcinfo, 3), text_of(fcinfo, 4), text_of(fcinfo, 5), text_of(fcinfo, 6)};
}

} // namespace

} // namespace outbox::relay

Datum outbox_lane_of(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
        PG_RETURN_NULL();
    const int lane = pg::entry([&] {
        const relay::RelayView &relay = relay::view_of(fcinfo, PG_GETARG_INT32(0));
        if (relay.takes_all())
            return 0;
        const relay::Texts texts = pg::call([&] { return relay::texts_of(fcinfo); });
        log::EventView event;
        event.id = {PG_GETARG_INT64(1)};
        event.event_type = texts.event_type.view().value_or("");
        event.entity_type = texts.entity_type.view();
        event.entity_id = texts.entity_id.view();
        event.ordering_key = texts.ordering_key.view();
        event.initiator_type = texts.initiator_type.view().value_or("");
        return relay.lane_of(event);
    });
    if (lane < 0)
        PG_RETURN_NULL();
    PG_RETURN_INT16(static_cast<std::int16_t>(lane));
}

Datum outbox_lane_of_key(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
        PG_RETURN_NULL();
    const relay::Text texts[] = {relay::text_of(fcinfo, 2), relay::text_of(fcinfo, 3), relay::text_of(fcinfo, 4)};
    log::EventView event;
    event.id = {PG_GETARG_INT64(1)};
    event.entity_type = texts[0].view();
    event.entity_id = texts[1].view();
    event.ordering_key = texts[2].view();
    PG_RETURN_INT16(
        static_cast<std::int16_t>(relay::lane_of(relay::ordering_key_of(event), event.id, PG_GETARG_INT32(0))));
}

Datum outbox_may_publish(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_arguments(fcinfo, {"relay_id", "event_type"});
    const auto event_type = relay::text_of(fcinfo, 1).view();
    const auto entity_type = relay::text_of(fcinfo, 2).view();
    PG_RETURN_BOOL(pg::entry([&] {
        const relay::Filter filter = relay::parse_options(relay::load_options(PG_GETARG_INT32(0))).filter;
        return filter.event_types.passes(event_type) && (!entity_type || filter.entities.passes(entity_type));
    }));
}
