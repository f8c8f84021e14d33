#include "capture/adopt/backlog.hpp"

#include "base/option_grammar.hpp"
#include "capture/adopt/adopted_row.hpp"
#include "capture/adopt/table_code.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/rule.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "nodes/nodeFuncs.h"
#include "rewrite/rewriteHandler.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

bool takes_next_value(Relation table, Form_pg_attribute column)
{
    const Node *initial = strip_implicit_coercions(build_column_default(table, column->attnum));
    return initial != nullptr &&
           (IsA(initial, NextValueExpr) ||
            (IsA(initial, FuncExpr) && reinterpret_cast<const FuncExpr *>(initial)->funcid == F_NEXTVAL));
}

bool is_time_of_insert(Form_pg_attribute column)
{
    const Oid type = getBaseType(column->atttypid);
    return (type == TIMESTAMPTZOID || type == TIMESTAMPOID) &&
           relay::is_one_of(letters_of(NameStr(column->attname)),
                            {"insertedat", "enqueuedat", "occurredat", "occurredon", "occurredonutc", "created",
                             "createdon", "createddate", "creationdate", "creationtime"});
}

template <typename F>
const char *first_column(Relation table, F &&matches)
{
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++)
        if (Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i); is_stored(column) && matches(column))
            return pstrdup(NameStr(column->attname));
    return nullptr;
}

const char *ordering_column(Relation table, const ColumnMap &map)
{
    const Value key = key_columns(table);
    const Oid oid = RelationGetRelid(table);
    const Oid type = key.count > 0 ? get_atttype(oid, get_attnum(oid, key.text())) : InvalidOid;
    if ((type == INT8OID || type == INT4OID) && (key.count == 1 || key.is("id")))
        return key.text();
    if (const char *serial =
            first_column(table, [&](Form_pg_attribute column) { return takes_next_value(table, column); }))
        return serial;
    const char *created_at = map.columns[ColumnMap::created_at];
    return created_at != nullptr ? created_at : first_column(table, is_time_of_insert);
}

// Joins two conditions by AND or OR. The first may be null.
const char *joined(const char *first, const char *conjunction, const char *second)
{
    return first == nullptr ? second : psprintf("%s %s %s", first, conjunction, second);
}

// These statements run with the caller's search_path, so they qualify every operator and function.

// Null if the table has neither a timestamp nor a flag as its marker.
const char *is_unmarked(const Backlog &backlog)
{
    const auto &columns = backlog.map.columns;
    const char *condition = nullptr;
    if (const char *column = columns[ColumnMap::processed_at])
        condition = psprintf("%s IS NULL", quote_identifier(column));
    if (const char *column = columns[ColumnMap::processed])
        condition = joined(condition, "AND", psprintf("%s IS NOT TRUE", quote_identifier(column)));
    return condition;
}

std::int64_t count_rows(const Backlog &backlog, const char *condition)
{
    const pg::Caller caller = enter_table_code(backlog.table);
    SPI_connect();
    (void)SPI_execute(psprintf("SELECT pg_catalog.count(*) FROM %s WHERE %s", backlog.name, condition), false, 0);
    bool is_null = false;
    const std::int64_t count = DatumGetInt64(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &is_null));
    SPI_finish();
    pg::leave_user_code(caller);
    return count;
}

void warn_of_other_statuses(const Backlog &backlog)
{
    if (backlog.map.columns[ColumnMap::status] == nullptr)
        return;
    if (const std::int64_t count = count_rows(backlog, has_other_status(backlog)))
        ereport(
            WARNING,
            errmsg_plural(INT64_FORMAT
                          " row of table \"%s\" has a status that is neither pending nor processed, and is not sent",
                          INT64_FORMAT
                          " rows of table \"%s\" have a status that is neither pending nor processed, and are not sent",
                          count, count, get_rel_name(backlog.table)),
            errhint("To send such rows, add their status to \"pending_status\", and pass \"carry_over\": true."));
}

std::int64_t send_pending(const Backlog &backlog)
{
    const char *order = "";
    ListCell *cell = nullptr;
    foreach (cell, backlog.order)
        order = psprintf("%s%s, ", order, quote_identifier(static_cast<const char *>(lfirst(cell))));
    Portal rows = SPI_cursor_open_with_args(nullptr,
                                            psprintf("SELECT * FROM %s WHERE %s ORDER BY %sctid", backlog.name,
                                                     is_pending(backlog), backlog.order != NIL ? order : "tableoid, "),
                                            0, nullptr, nullptr, nullptr, false, 0);
    MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "outbox adopted row", ALLOCSET_DEFAULT_SIZES);
    const RowReader reader(backlog.map, rows->tupDesc);
    std::int64_t count = 0;
    for (; SPI_cursor_fetch(rows, true, 1), SPI_processed > 0; count++) {
        SPITupleTable *fetched = SPI_tuptable;
        MemoryContext caller = MemoryContextSwitchTo(per_row);
        emit_row(reader, fetched->vals[0], fetched->tupdesc, backlog.table, RowOrigin::backlog);
        MemoryContextSwitchTo(caller);
        MemoryContextReset(per_row);
        SPI_freetuptable(fetched);
    }
    SPI_cursor_close(rows);
    return count;
}

void mark_pending(const Backlog &backlog)
{
    (void)SPI_execute(
        psprintf("UPDATE %s SET %s WHERE %s", backlog.name, marker_assignments(backlog), is_pending(backlog)), false,
        0);
    if (count_pending(backlog) > 0)
        ereport(WARNING, errmsg("rows of table \"%s\" were sent, but are still pending", get_rel_name(backlog.table)),
                errdetail("A trigger or rule of the table has undone or skipped the UPDATE of their markers."),
                errhint("Stop the poller, or it sends them again."));
}

} // namespace

const char *is_pending(const Backlog &backlog)
{
    const auto &columns = backlog.map.columns;
    const char *condition = is_unmarked(backlog);
    if (columns[ColumnMap::status] == nullptr)
        return condition != nullptr ? condition : "true";
    const char *any_status = nullptr;
    ListCell *cell = nullptr;
    foreach (cell, backlog.pending_statuses)
        any_status = joined(any_status, "OR",
                            psprintf("%s OPERATOR(pg_catalog.=) %s", quote_identifier(columns[ColumnMap::status]),
                                     quote_literal_cstr(static_cast<const char *>(lfirst(cell)))));
    return joined(condition, "AND", psprintf("(%s)", any_status != nullptr ? any_status : "false"));
}

const char *has_other_status(const Backlog &backlog)
{
    return joined(is_unmarked(backlog), "AND",
                  psprintf("(%s) IS NOT TRUE AND (%s OPERATOR(pg_catalog.=) %s) IS NOT TRUE", is_pending(backlog),
                           quote_identifier(backlog.map.columns[ColumnMap::status]),
                           quote_literal_cstr(backlog.map.processed_status)));
}

const char *marker_assignments(const Backlog &backlog)
{
    const ColumnMap &map = backlog.map;
    StringInfo list = makeStringInfo();
    const auto assign = [&](ColumnMap::Field marker, const char *value) {
        if (const char *column = map.columns[marker])
            appendStringInfo(list, "%s%s = %s", list->len > 0 ? ", " : "", quote_identifier(column), value);
    };
    const bool has_zone = map.type_of(ColumnMap::processed_at, backlog.columns) == TIMESTAMPTZOID;
    assign(ColumnMap::processed_at, has_zone ? "pg_catalog.now()" : "pg_catalog.now() AT TIME ZONE 'UTC'");
    assign(ColumnMap::processed, "true");
    if (map.processed_status != nullptr)
        assign(ColumnMap::status, quote_literal_cstr(map.processed_status));
    return list->data;
}

List *insertion_order(Oid table, const ColumnMap &map)
{
    Relation relation = relation_open(table, NoLock);
    const char *column = ordering_column(relation, map);
    relation_close(relation, NoLock);
    return column != nullptr ? lappend(NIL, pstrdup(column)) : NIL;
}

std::int64_t count_pending(const Backlog &backlog)
{
    return count_rows(backlog, is_pending(backlog));
}

std::int64_t carry_over(const Backlog &backlog)
{
    const pg::Caller caller = enter_table_code(backlog.table);
    SPI_connect();
    const std::int64_t count = send_pending(backlog);
    if (backlog.map.has_marker())
        mark_pending(backlog);
    SPI_finish();
    pg::leave_user_code(caller);
    warn_of_other_statuses(backlog);
    if (backlog.order == NIL && count > 1)
        ereport(WARNING, errmsg("existing rows were sent in no particular order"),
                errdetail("No column was found that gives the order of insertion."),
                errhint("If the order matters, roll back and name such a column in \"order_by\"."));
    return count;
}

} // namespace outbox::capture
