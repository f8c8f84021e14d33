#include "capture/adopt/row_reader.hpp"

#include "capture/json/json_writer.hpp"
#include "capture/rule/column_names.hpp"
#include "pg/table_owner.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"
}

namespace outbox::capture {

namespace {

struct CachedReader {
    Oid trigger; // InvalidOid: the entry is empty
    Oid table;
    RowReader reader;
};

// Each trigger has one place. Two triggers that share it only replace each other's entry.
std::array<CachedReader, 61> cached_readers;

void forget_readers(Datum, Oid table)
{
    for (CachedReader &cached : cached_readers)
        if (table == InvalidOid || table == cached.table)
            cached.trigger = InvalidOid;
}

Datum parse_value(Form_pg_attribute column, const char *text)
{
    Oid input = InvalidOid;
    Oid parameter = InvalidOid;
    getTypeInputInfo(column->atttypid, &input, &parameter);
    return OidInputFunctionCall(input, pstrdup(text), parameter, column->atttypmod);
}

} // namespace

RowReader::RowReader(const ColumnMap &map, TupleDesc columns)
    : keeps_rows_(map.keep_rows), deduplicates_(map.deduplicate)
{
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (map.columns[field] != nullptr) {
            numbers_[field] = static_cast<AttrNumber>(find_column(columns, map.columns[field]) + 1);
            types_[field] = map.type_of(static_cast<ColumnMap::Field>(field), columns);
            has_virtual_columns_ |= pg::is_virtual(TupleDescAttr(columns, numbers_[field] - 1));
        }
}

// The writer's lock keeps the columns and the trigger as they are, so no invalidation in here is about them.
RowReader RowReader::of_trigger(const Trigger &trigger, Relation table)
{
    CachedReader &cached = cached_readers[trigger.tgoid % cached_readers.size()];
    if (cached.trigger == trigger.tgoid)
        return cached.reader;
    static bool registered = false;
    if (!std::exchange(registered, true))
        CacheRegisterRelcacheCallback(forget_readers, Datum{0});
    const ColumnMap map = ColumnMap::of_trigger(trigger);
    map.check(RelationGetDescr(table));
    cached = {trigger.tgoid, RelationGetRelid(table), RowReader(map, RelationGetDescr(table))};
    return cached.reader;
}

VirtualColumns RowReader::virtual_columns(Relation table, Oid adopted) const
{
    VirtualColumns computed;
    for (const AttrNumber number : numbers_)
        if (number != InvalidAttrNumber)
            computed.add(table, adopted, pg::table_owner(adopted), number - 1);
    return computed;
}

std::optional<Datum> RowReader::value_of(int field, HeapTuple row, TupleDesc columns) const
{
    bool is_null = numbers_[field] == InvalidAttrNumber;
    const Datum value = is_null ? 0 : heap_getattr(row, numbers_[field], columns, &is_null);
    return is_null ? std::nullopt : std::optional(value);
}

// What the type's output function gives, which the usual types can do without.
text *RowReader::text_of(int field, HeapTuple row, TupleDesc columns) const
{
    const std::optional<Datum> value = value_of(field, row, columns);
    if (!value)
        return nullptr;
    const Oid type = types_[field];
    if (type == TEXTOID || type == VARCHAROID || type == JSONOID)
        return DatumGetTextPP(*value);
    if (type == UUIDOID)
        return value_to_text({.format = Format::uuid}, *value);
    if (type != JSONBOID)
        return cstring_to_text(SPI_getvalue(row, columns, numbers_[field]));
    StringInfoData json;
    start_text(&json, 0);
    write_json(&json, {.format = Format::jsonb}, *value);
    return finish_text(&json);
}

log::NewEvent RowReader::event_of(HeapTuple row, TupleDesc columns) const
{
    const bool has_uuid = types_[ColumnMap::event_id] == UUIDOID;
    ColumnMap::Texts texts{};
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (ColumnMap::is_read_as_text(field) && !(field == ColumnMap::event_id && has_uuid))
            texts[field] = text_of(field, row, columns);
    log::NewEvent event =
        ColumnMap::event_of(texts, types_[ColumnMap::payload] == JSONBOID || types_[ColumnMap::payload] == JSONOID);
    if (const std::optional<Datum> id = has_uuid ? value_of(ColumnMap::event_id, row, columns) : std::nullopt)
        event.event_id = DatumGetUUIDP(*id);
    const TimestampTz time = time_of(ColumnMap::created_at, row, columns).value_or(0);
    event.created_at = TIMESTAMP_NOT_FINITE(time) ? 0 : time;
    return event;
}

std::optional<TimestampTz> RowReader::time_of(ColumnMap::Field field, HeapTuple row, TupleDesc columns) const
{
    const std::optional<Datum> time = value_of(field, row, columns);
    return time ? std::optional(DatumGetTimestampTz(*time)) : std::nullopt;
}

HeapTuple RowReader::marked(HeapTuple row, TupleDesc columns, const char *processed_status) const
{
    for (const ColumnMap::Field field : ColumnMap::markers) {
        if (!has(field))
            continue;
        int number = numbers_[field];
        Datum value = field == ColumnMap::processed_at
                          ? TimestampTzGetDatum(GetCurrentTimestamp())
                          : parse_value(TupleDescAttr(columns, number - 1),
                                        field == ColumnMap::status ? processed_status : "true");
        bool is_null = false;
        row = heap_modify_tuple_by_cols(row, columns, 1, &number, &value, &is_null);
    }
    return row;
}

} // namespace outbox::capture
