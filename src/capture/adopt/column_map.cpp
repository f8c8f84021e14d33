#include "capture/adopt/column_map.hpp"

#include "capture/rule/rule.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"
}

namespace outbox::capture {

namespace {

constexpr const char *delete_argument = "delete";

struct FieldDefinition {
    const char *names[4]; // the field's, and other usual names of its column
    Oid types[4];         // none: any
    text *log::NewEvent::*member;
};

// In the order of ColumnMap::Field.
constexpr FieldDefinition fields[ColumnMap::field_count] = {
    {{"event_id", "id", "uuid"}, {UUIDOID, TEXTOID, VARCHAROID}},
    {{"event_type", "type"}, {}, &log::NewEvent::event_type},
    {{"payload"}, {JSONBOID, JSONOID, TEXTOID, VARCHAROID}, &log::NewEvent::payload},
    {{"created_at", "timestamp"}, {TIMESTAMPTZOID, TIMESTAMPOID}},
    {{"processed_at", "published_at", "sent_at", "processed"}, {TIMESTAMPTZOID, TIMESTAMPOID, BOOLOID}},
    {{"entity_type", "aggregatetype", "aggregate_type"}, {}, &log::NewEvent::entity_type},
    {{"entity_id", "aggregateid", "aggregate_id"}, {}, &log::NewEvent::entity_id},
    {{"ordering_key"}, {}, &log::NewEvent::ordering_key},
    {{"workspace_id"}, {}, &log::NewEvent::workspace_id},
    {{"project_id"}, {}, &log::NewEvent::project_id},
    {{"initiator_id"}, {}, &log::NewEvent::initiator_id},
    {{"initiator_type"}, {}, &log::NewEvent::initiator_type},
    {{"schema_version"}, {}, &log::NewEvent::schema_version},
};

// InvalidOid: there is no such column.
Oid column_type(TupleDesc table, const char *name)
{
    const int place = name != nullptr ? find_column(table, name) : -1;
    return place < 0 ? InvalidOid : getBaseType(TupleDescAttr(table, place)->atttypid);
}

bool suits(const FieldDefinition &field, Oid type)
{
    return OidIsValid(type) && (!OidIsValid(field.types[0]) || std::ranges::count(field.types, type) > 0);
}

} // namespace

const char *ColumnMap::name_of(int field)
{
    return fields[field].names[0];
}

Oid ColumnMap::type_of(Field field, TupleDesc table) const
{
    return column_type(table, columns[field]);
}

// A text column may hold other IDs than UUIDs, which would make inserts fail.
ColumnMap ColumnMap::guess(TupleDesc table)
{
    ColumnMap map;
    for (int field = 0; field < field_count; field++)
        for (const char *name : fields[field].names)
            if (const Oid type = column_type(table, name);
                map.columns[field] == nullptr && (field == event_id ? type == UUIDOID : suits(fields[field], type)))
                map.columns[field] = name;
    return map;
}

ColumnMap ColumnMap::of_trigger(const Trigger &trigger)
{
    ColumnMap map;
    for (int i = 0; i < trigger.tgnargs; i++) {
        char *column = pstrdup(trigger.tgargs[i]);
        if (const char *field = strsep(&column, "="); strcmp(field, delete_argument) == 0)
            map.keep_rows = false;
        else
            map.set(field, column);
    }
    return map;
}

const char *ColumnMap::trigger_arguments() const
{
    const char *list = keep_rows ? "" : quote_literal_cstr(delete_argument);
    for (int field = 0; field < field_count; field++)
        if (columns[field] != nullptr)
            list = psprintf("%s%s%s", list, *list != '\0' ? ", " : "",
                            quote_literal_cstr(psprintf("%s=%s", name_of(field), columns[field])));
    return list;
}

void ColumnMap::set(const char *field, const char *column)
{
    for (int known = 0; known < field_count; known++)
        if (strcmp(field, name_of(known)) == 0) {
            columns[known] = column;
            return;
        }
    const char *list = name_of(0);
    for (int known = 1; known < field_count; known++)
        list = psprintf("%s, %s", list, name_of(known));
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("unknown field \"%s\" in option \"columns\"", field), errhint("Known fields: %s.", list));
}

void ColumnMap::check(TupleDesc table) const
{
    for (int field = 0; field < field_count; field++) {
        if (columns[field] == nullptr && field != event_type && field != payload)
            continue;
        const Oid type = column_type(table, columns[field]);
        if (!OidIsValid(type))
            ereport(ERROR, errcode(ERRCODE_UNDEFINED_COLUMN),
                    errmsg("outbox table has no column \"%s\"",
                           columns[field] != nullptr ? columns[field] : name_of(field)),
                    errhint("Call outbox.adopt() with {\"columns\": {\"%s\": \"...\"}}. The columns are: %s.",
                            name_of(field), list_columns(table)));
        if (!suits(fields[field], type))
            ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH),
                    errmsg("column \"%s\" of type %s cannot be the %s", columns[field], format_type_be(type),
                           name_of(field)),
                    errhint("Use a column of type %s or %s.", format_type_be(fields[field].types[0]),
                            format_type_be(fields[field].types[1])));
    }
}

log::NewEvent ColumnMap::event_of(HeapTuple row, TupleDesc table) const
{
    const auto value = [&](int field) {
        return columns[field] != nullptr ? SPI_getvalue(row, table, find_column(table, columns[field]) + 1) : nullptr;
    };
    log::NewEvent event{.event_type = cstring_to_text(""), .payload = cstring_to_text("null")};
    for (int field = 0; field < field_count; field++)
        if (const char *given = fields[field].member != nullptr ? value(field) : nullptr)
            event.*fields[field].member = cstring_to_text(given);
    if (const Oid type = type_of(payload, table); type != JSONBOID && type != JSONOID)
        (void)DirectFunctionCall1(json_in, CStringGetDatum(text_to_cstring(event.payload)));
    if (const char *id = value(event_id))
        event.event_id = DatumGetUUIDP(DirectFunctionCall1(uuid_in, CStringGetDatum(id)));
    bool is_null = columns[created_at] == nullptr;
    const TimestampTz time =
        is_null ? 0
                : DatumGetTimestampTz(SPI_getbinval(row, table, find_column(table, columns[created_at]) + 1, &is_null));
    event.created_at = is_null || TIMESTAMP_NOT_FINITE(time) ? 0 : time;
    return event;
}

HeapTuple ColumnMap::marked(HeapTuple row, TupleDesc table) const
{
    if (columns[processed_at] == nullptr)
        return row;
    int number = find_column(table, columns[processed_at]) + 1;
    Datum value =
        type_of(processed_at, table) == BOOLOID ? BoolGetDatum(true) : TimestampTzGetDatum(GetCurrentTimestamp());
    bool is_null = false;
    return heap_modify_tuple_by_cols(row, table, 1, &number, &value, &is_null);
}

} // namespace outbox::capture
