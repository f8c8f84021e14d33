#include "capture/reconcile/told_row.hpp"

#include "capture/plan/tracked_table.hpp"
#include "log/log_owner.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/datum.h"
}

namespace outbox::capture {

namespace {

void run(const char *sql, int count, Oid *types, Datum *values)
{
    const int code = SPI_execute_with_args(sql, count, types, values, nullptr, false, 1);
    if (code != SPI_OK_SELECT || SPI_processed != 1)
        elog(ERROR, "could not run %s: %s", sql, SPI_result_code_string(code));
}

Datum only_value(int column, bool *is_null)
{
    return SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, column, is_null);
}

// Returns its payload.
Datum read_event(log::EventId event, Told *told)
{
    Oid types[] = {INT8OID};
    Datum values[] = {Int64GetDatum(event.value)};
    const log::CallerIdentity caller = log::become_log_owner();
    run("SELECT event_type, payload FROM outbox.event WHERE id = $1", 1, types, values);
    log::become_caller(caller);
    bool is_null = false;
    told->event_type = text_to_cstring(DatumGetTextPP(only_value(1, &is_null)));
    return datumCopy(only_value(2, &is_null), false, -1);
}

void compare(Datum payload, const text *now, Told *told)
{
    Oid types[] = {JSONOID, JSONOID};
    Datum values[] = {payload, PointerGetDatum(now)};
    run("SELECT told ? 'data' AND NOT (told ? 'truncated' OR now ? 'truncated') AND"
        "       NOT EXISTS (SELECT FROM jsonb_object_keys(now -> 'data') AS name WHERE NOT told -> 'data' ? name),"
        "       (SELECT jsonb_object_agg(key, value) FROM jsonb_each(told -> 'data')"
        "         WHERE value IS DISTINCT FROM now -> 'data' -> key)"
        "  FROM (SELECT $1::jsonb AS told, $2::jsonb AS now OFFSET 0) AS payloads",
        2, types, values);
    bool is_null = false;
    told->is_clear = DatumGetBool(only_value(1, &is_null));
    const Datum changed = only_value(2, &is_null);
    told->changed = is_null ? nullptr : DatumGetJsonbPCopy(changed);
}

bool has_member(Jsonb *object, const char *name)
{
    JsonbValue value;
    return getKeyJsonValueFromContainer(&object->root, name, static_cast<int>(strlen(name)), &value) != nullptr;
}

// Neither a masked value nor a virtual one gives back what the row had stored.
bool is_any_derived(const CapturePlan &plan, Relation table, Jsonb *members)
{
    return std::any_of(plan.columns, plan.columns + plan.column_count, [&](const Column &column) {
        Form_pg_attribute attribute = TupleDescAttr(RelationGetDescr(table), column.index);
        return (is_masked(column.format) || pg::is_virtual(attribute)) &&
               has_member(members, NameStr(attribute->attname));
    });
}

} // namespace

bool may_know_events(Oid owner, const text *entity_type)
{
    if (pg_class_aclcheck(pg::table_oid("event"), owner, ACL_SELECT) == ACLCHECK_OK)
        return true;
    Oid types[] = {OIDOID, TEXTOID};
    Datum values[] = {ObjectIdGetDatum(owner), PointerGetDatum(entity_type)};
    const log::CallerIdentity caller = log::become_log_owner();
    run("SELECT NOT EXISTS (SELECT FROM outbox.rules JOIN pg_class AS c ON c.oid = target"
        "                    WHERE c.relowner <> $1 AND coalesce(rule ->> 'entity', c.relname) = $2)",
        2, types, values);
    log::become_caller(caller);
    bool is_null = false;
    return DatumGetBool(only_value(1, &is_null));
}

std::optional<log::NewEvent> context_of_event(log::EventId event)
{
    Oid types[] = {INT8OID};
    Datum values[] = {Int64GetDatum(event.value)};
    const log::CallerIdentity caller = log::become_log_owner();
    run("SELECT entity_id, ordering_key, workspace_id, project_id FROM (SELECT) AS one LEFT JOIN outbox.event ON id = "
        "$1",
        1, types, values);
    log::become_caller(caller);
    log::NewEvent context{};
    int column = 0;
    for (text **field : {&context.entity_id, &context.ordering_key, &context.workspace_id, &context.project_id}) {
        bool is_null = false;
        const Datum value = only_value(++column, &is_null);
        *field = is_null ? nullptr : DatumGetTextPCopy(value);
    }
    SPI_freetuptable(SPI_tuptable);
    return context.entity_id != nullptr ? std::optional(context) : std::nullopt;
}

Told compare_with_event(log::EventId event, const text *now)
{
    Told told{};
    if (pg::attempt([&] { compare(read_event(event, &told), now, &told); }) != nullptr)
        told.is_clear = false;
    return told;
}

TupleTableSlot *told_row(const CapturePlan &plan, Relation table, TupleTableSlot *present, Jsonb *changed)
{
    if (is_any_derived(plan, table, changed))
        return nullptr;
    TupleTableSlot *row = nullptr;
    (void)pg::attempt([&] {
        const Datum now = ExecFetchSlotHeapTupleDatum(present);
        row = slot_of_row(table, row_of_json(table, now, false, JsonbPGetDatum(changed)));
    });
    return row;
}

} // namespace outbox::capture
