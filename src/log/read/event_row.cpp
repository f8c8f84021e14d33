#include "log/read/event_row.hpp"

#include "log/unix_time.hpp"
#include "log/utf8.hpp"
#include "log/uuid_text.hpp"

extern "C" {
#include "access/detoast.h"
#include "datatype/timestamp.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"
#include "utils/xid8.h"
}

namespace outbox::log {

EventRow::EventRow(const EventColumns &columns, TupleTableSlot *slot) : columns_(columns), slot_(slot)
{
    slot_getallattrs(slot);
}

EventId EventRow::id() const
{
    return {DatumGetInt64(value(Column::id))};
}

FullTransactionId EventRow::xid() const
{
    return DatumGetFullTransactionId(value(Column::xid));
}

std::size_t EventRow::payload_size() const
{
    return toast_raw_datum_size(value(Column::payload)) - VARHDRSZ;
}

EventView EventRow::head() const
{
    EventView event;
    event.id = id();
    event.event_type = text_of(Column::event_type);
    event.entity_type = optional_text_of(Column::entity_type);
    event.entity_id = optional_text_of(Column::entity_id);
    event.ordering_key = optional_text_of(Column::ordering_key);
    event.workspace_id = optional_text_of(Column::workspace_id);
    event.initiator_type = text_of(Column::initiator_type);
    return event;
}

void EventRow::complete(EventView &event) const
{
    event.xid = U64FromFullTransactionId(xid());
    event.event_id = event_id();
    event.payload = text_of(Column::payload);
    event.project_id = optional_text_of(Column::project_id);
    event.initiator_id = optional_text_of(Column::initiator_id);
    event.schema_version = optional_text_of(Column::schema_version);
    event.headers = headers();
    event.created_at = to_unix_microseconds(DatumGetTimestampTz(value(Column::created_at)));
}

bool EventRow::is_null(Column column) const
{
    const int place = columns_.place(column);
    return place < 0 || slot_->tts_isnull[place];
}

// Of a column that every released catalog has, and that is not null.
Datum EventRow::value(Column column) const
{
    return slot_->tts_values[columns_.place(column)];
}

std::string_view EventRow::text_of(Column column) const
{
    const text *stored = DatumGetTextPP(value(column));
    return to_utf8({VARDATA_ANY(stored), static_cast<std::size_t>(VARSIZE_ANY_EXHDR(stored))});
}

std::optional<std::string_view> EventRow::optional_text_of(Column column) const
{
    if (is_null(column))
        return std::nullopt;
    return text_of(column);
}

std::string_view EventRow::event_id() const
{
    auto *text = static_cast<char *>(palloc(uuid_text_size));
    write_uuid_text(text, DatumGetUUIDP(value(Column::event_id))->data);
    return {text, uuid_text_size};
}

std::optional<std::string_view> EventRow::headers() const
{
    if (is_null(Column::headers))
        return std::nullopt;
    Jsonb *object = DatumGetJsonbP(value(Column::headers));
    return to_utf8(JsonbToCString(nullptr, &object->root, VARSIZE(object)));
}

} // namespace outbox::log
