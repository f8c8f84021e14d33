#include "log/read/slice_reader.hpp"

#include "log/read/event_sink.hpp"
#include "log/read/event_stream.hpp"
#include "pg/guard.hpp"

extern "C" {
#include "catalog/pg_type.h"
}

namespace outbox::log {

namespace {

EventQuery events_of_slice{
    "SELECT * FROM outbox.event WHERE slice = $1 AND id > $2 ORDER BY id", 2, {INT2OID, INT8OID}, nullptr};

ParamListInfo parameters_of(int slice, EventId after)
{
    ParamListInfo list = makeParamList(2);
    list->params[0] = {.value = Int16GetDatum(static_cast<std::int16_t>(slice)),
                       .isnull = false,
                       .pflags = PARAM_FLAG_CONST,
                       .ptype = INT2OID};
    list->params[1] = {
        .value = Int64GetDatum(after.value), .isnull = false, .pflags = PARAM_FLAG_CONST, .ptype = INT8OID};
    return list;
}

} // namespace

SlicePage read_slice(int slice, EventId after, std::int64_t rows, std::size_t bytes,
                     const std::function<void(const EventView &)> &sink)
{
    EventSink events(sink);
    const StreamResult result = pg::call([&] {
        return run_event_query(&events_of_slice, parameters_of(slice, after), {rows, bytes}, EventSink::show, &events);
    });
    events.rethrow();
    return {.events = result.shown, .last = result.last, .more = result.limited};
}

} // namespace outbox::log
