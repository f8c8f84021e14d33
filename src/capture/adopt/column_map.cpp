#include "capture/adopt/column_map.hpp"

#include "capture/rule/column_names.hpp"
#include "capture/write/emit.hpp"
#include "log/header_names.hpp"
#include "pg/attempt.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

constexpr const char *delete_argument = "delete";
constexpr const char *no_deduplication_argument = "no_deduplication"; // also in outbox.table_without_ids()
constexpr const char *status_argument = "processed_status";

struct FieldDefinition {
    const char *names[6]; // the field's, and other usual names of its column
    Oid types[4];         // none: any
    text *log::NewEvent::*member;
};

// In the order of ColumnMap::Field.
constexpr FieldDefinition fields[ColumnMap::field_count] = {
    {{"event_id", "id", "uuid"}, {UUIDOID, TEXTOID, VARCHAROID}},
    {{"event_type", "type"}, {}, &log::NewEvent::event_type},
    {{"payload"}, {JSONBOID, JSONOID, TEXTOID, VARCHAROID}, &log::NewEvent::payload},
    {{"created_at", "timestamp"}, {TIMESTAMPTZOID, TIMESTAMPOID}},
    {{"processed_at", "published_at", "sent_at", "delivered_at", "dispatched_at"}, {TIMESTAMPTZOID, TIMESTAMPOID}},
    {{"processed", "published", "sent", "is_processed", "is_published", "is_sent"}, {BOOLOID}},
    {{"status", "state"}},
    {{"headers"}, {JSONBOID, JSONOID}},
    {{"entity_type", "aggregate_type"}, {}, &log::NewEvent::entity_type},
    {{"entity_id", "aggregate_id"}, {}, &log::NewEvent::entity_id},
    {{"ordering_key"}, {}, &log::NewEvent::ordering_key},
    {{"workspace_id"}, {}, &log::NewEvent::workspace_id},
    {{"project_id"}, {}, &log::NewEvent::project_id},
    {{"initiator_id"}, {}, &log::NewEvent::initiator_id},
    {{"initiator_type"}, {}, &log::NewEvent::initiator_type},
    {{"schema_version"}, {}, &log::NewEvent::schema_version},
    {{"deliver_at", "scheduled_at", "available_at", "run_at", "send_at", "not_before"}, {TIMESTAMPTZOID, TIMESTAMPOID}},
    {{"transaction_id"}, {XID8OID, INT8OID}},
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

const char *similar_column(TupleDesc table, const char *name)
{
    for (int i = 0; i < table->natts; i++)
        if (const char *column = NameStr(TupleDescAttr(table, i)->attname); letters_of(column) == letters_of(name))
            return pstrdup(column);
    return nullptr;
}

const char *list_types(const FieldDefinition &field)
{
    const char *list = format_type_be(field.types[0]);
    for (const Oid type : field.types)
        if (OidIsValid(type) && type != field.types[0])
            list = psprintf("%s, %s", list, format_type_be(type));
    return list;
}

bool is_json(const char *string)
{
    return pg::attempt([&] { (void)DirectFunctionCall1(json_in, CStringGetDatum(string)); }) == nullptr;
}

// Text that is not JSON becomes a JSON string, because the application's INSERT must not fail.
text *as_json(text *payload)
{
    const char *string = text_to_cstring(payload);
    if (is_json(string))
        return payload;
    StringInfo json = makeStringInfo();
    escape_json(json, string);
    return cstring_to_text_with_len(json->data, json->len);
}

// A row cannot set the extension's own headers, except for these: only the SQL edition knows that its TRUNCATE has left
// other tables of the entity type alone, which tenants an event concerns, or that a backfill wrote it. No job here has
// the ID 0, so cancel_job() never discards such an event.
bool is_header_of_sql_edition(std::string_view name, const JsonbValue &value)
{
    if (name == log::partial_header)
        return value.type == jbvBool;
    return value.type == jbvString && (name == log::moved_header || name == log::moved_on_header ||
                                       name == log::tenants_header || log::is_for_one_tenant(name));
}

Jsonb *headers_in(const char *json)
{
    Jsonb *headers = DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(json)));
    if (strcmp(json, R"({"outbox-backfill": 0})") == 0)
        return headers;
    if (!JB_ROOT_IS_OBJECT(headers) || JB_ROOT_COUNT(headers) == 0)
        return take_headers(headers);
    JsonbValue key;
    JsonbValue value;
    JsonbIterator *iterator = JsonbIteratorInit(&headers->root);
    (void)JsonbIteratorNext(&iterator, &key, false);
    while (JsonbIteratorNext(&iterator, &key, true) == WJB_KEY) {
        (void)JsonbIteratorNext(&iterator, &value, true);
        const std::string_view name(key.val.string.val, key.val.string.len);
        if (!is_header_of_sql_edition(name, value))
            return take_headers(headers);
        if (name == log::former_event_type_header || name == log::arrival_event_type_header)
            check_event_type(cstring_to_text_with_len(value.val.string.val, value.val.string.len));
        if ((name == log::former_payload_header || name == log::arrival_payload_header) &&
            !is_json(pnstrdup(value.val.string.val, value.val.string.len)))
            return take_headers(headers);
    }
    return headers;
}

bool is_generated(TupleDesc table, const char *name)
{
    return TupleDescAttr(table, find_column(table, name))->attgenerated != '\0';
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

// Headers, and IDs in a text column, are not guessed: values that are invalid for us would make inserts fail. Nor is
// deliver_at: such a column may belong to the retries of a poller. Only a pull has a transaction_id. A virtual column
// is guessed only for a required field.
ColumnMap ColumnMap::guess(TupleDesc table)
{
    ColumnMap map;
    for (int field = 0; field < field_count; field++)
        for (const char *name : fields[field].names) {
            const bool is_guessed =
                name != nullptr && field != headers && field != deliver_at && field != transaction_id;
            const char *column = is_guessed ? similar_column(table, name) : nullptr;
            const Oid type = column_type(table, column);
            if (OidIsValid(type) && std::ranges::count(markers, field) > 0 && is_generated(table, column))
                continue;
            if (OidIsValid(type) && field != payload && find_stored_column(table, column) < 0)
                continue;
            if (map.columns[field] == nullptr &&
                (field == event_id ? type == UUIDOID : field == payload || suits(fields[field], type)))
                map.columns[field] = column;
        }
    if (map.columns[event_type] == nullptr)
        map.columns[event_type] = similar_column(table, name_of(event_type));
    return map;
}

ColumnMap ColumnMap::of_trigger(const Trigger &trigger)
{
    ColumnMap map;
    for (int i = 0; i < trigger.tgnargs; i++) {
        char *column = pstrdup(trigger.tgargs[i]);
        if (const char *field = strsep(&column, "="); strcmp(field, delete_argument) == 0)
            map.keep_rows = false;
        else if (strcmp(field, no_deduplication_argument) == 0)
            map.deduplicate = false;
        else if (strcmp(field, status_argument) == 0)
            map.processed_status = column;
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
    if (!deduplicate)
        list = psprintf("%s, %s", list, quote_literal_cstr(no_deduplication_argument));
    return columns[status] != nullptr
               ? psprintf("%s, %s", list, quote_literal_cstr(psprintf("%s=%s", status_argument, processed_status)))
               : list;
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
        if (std::ranges::count(markers, field) > 0 && find_stored_column(table, columns[field]) < 0)
            ereport(ERROR, errcode(ERRCODE_GENERATED_ALWAYS),
                    errmsg("virtual column \"%s\" cannot mark rows as processed", columns[field]),
                    errhint("Map the column that it is computed from."));
        if (!suits(fields[field], type))
            ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH),
                    errmsg("column \"%s\" of type %s cannot be the %s", columns[field], format_type_be(type),
                           name_of(field)),
                    errhint("Possible types: %s.%s", list_types(fields[field]),
                            field == processed_at ? " Map a boolean to \"processed\", and text to \"status\"." : ""));
    }
    if (columns[status] != nullptr && processed_status == nullptr)
        ereport(
            ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("the values of column \"%s\" are unknown", columns[status]),
            errhint(R"(Add "pending_status" and "processed_status", or ignore it with "columns": {"status": null}.)"));
    if (columns[deliver_at] != nullptr && !deduplicate)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("option \"deduplicate\" cannot be false with the field \"deliver_at\""),
                errdetail("A scheduled row is stored and cancelled by its ID, which must be unique."),
                errhint("Omit \"deduplicate\", or unmap \"deliver_at\" in \"columns\"."));
}

bool ColumnMap::is_read_as_text(int field)
{
    return fields[field].member != nullptr || field == event_id || field == headers;
}

log::NewEvent ColumnMap::event_of(const Texts &texts, bool payload_is_json)
{
    log::NewEvent event{};
    for (int field = 0; field < field_count; field++)
        if (fields[field].member != nullptr)
            event.*fields[field].member = texts[field];
    if (event.event_type == nullptr)
        event.event_type = cstring_to_text("");
    if (event.payload == nullptr)
        event.payload = cstring_to_text("null");
    else if (!payload_is_json)
        event.payload = as_json(event.payload);
    if (const text *id = texts[event_id])
        event.event_id = DatumGetUUIDP(DirectFunctionCall1(uuid_in, CStringGetDatum(text_to_cstring(id))));
    if (const text *json = texts[headers]; json != nullptr && pg::view_of(json) != "null")
        event.headers = headers_in(text_to_cstring(json));
    return event;
}

bool ColumnMap::payload_is_json(TupleDesc table) const
{
    const Oid type = type_of(payload, table);
    return type == JSONBOID || type == JSONOID;
}

void ColumnMap::warn_of_unmapped_schedule(TupleDesc table) const
{
    const auto is_mapped = [&](const char *column) {
        return std::ranges::any_of(columns,
                                   [&](const char *used) { return used != nullptr && strcmp(used, column) == 0; });
    };
    for (const char *name : fields[deliver_at].names)
        if (const char *column = similar_column(table, name);
            columns[deliver_at] == nullptr && column != nullptr && !is_mapped(column))
            ereport(
                WARNING, errmsg("rows are sent immediately, whatever their column \"%s\" says", column),
                errhint(
                    R"(To send each row at that time, add "columns": {"deliver_at": "%s"}. Otherwise add "columns": {"deliver_at": null}.)",
                    column));
}

} // namespace outbox::capture
