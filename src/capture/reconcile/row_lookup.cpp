#include "capture/reconcile/row_lookup.hpp"

#include "capture/event/row_image.hpp"
#include "capture/rule/target.hpp"
#include "capture/plan/key_order.hpp"
#include "capture/plan/table_source.hpp"
#include "capture/plan/tracked_table.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

Form_pg_attribute column_at(const RowLookup &lookup, int i)
{
    return TupleDescAttr(RelationGetDescr(lookup.table), lookup.places[i]);
}

void identify(RowLookup *lookup, const CapturePlan &plan)
{
    TupleDesc columns = RelationGetDescr(lookup->table);
    const Value key = key_columns(lookup->table);
    lookup->count = key.count > 0 ? key.count : plan.entity_id.count;
    lookup->identity = static_cast<bool *>(palloc0(columns->natts));
    auto *places = static_cast<std::int16_t *>(palloc(sizeof(std::int16_t) * lookup->count));
    for (int i = 0; i < lookup->count; i++) {
        places[i] = key.count > 0 ? static_cast<std::int16_t>(find_column(columns, key.items[i]))
                                  : plan.entity_id.columns[i].index;
        lookup->identity[places[i]] = true;
    }
    lookup->places = places;
}

Oid equality_of(Form_pg_attribute column)
{
    const Oid equality = lookup_type_cache(column->atttypid, TYPECACHE_EQ_OPR)->eq_opr;
    if (!OidIsValid(equality))
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_FUNCTION),
                errmsg("rows cannot be found by column \"%s\"", NameStr(column->attname)),
                errdetail("Type %s has no equality operator.", format_type_be(column->atttypid)),
                errhint("Give the table a primary key."));
    return equality;
}

const char *identifies(const RowLookup &lookup, KeyOrder::Values values)
{
    if (OidIsValid(key_index(lookup.table))) {
        const KeyOrder key(lookup.table);
        return key.equal(key.columns("t."), values);
    }
    StringInfo sql = makeStringInfo();
    for (int i = 0; i < lookup.count; i++) {
        Form_pg_attribute column = column_at(lookup, i);
        if (i > 0)
            appendStringInfoString(sql, " AND ");
        generate_operator_clause(sql, psprintf("t.%s", quote_identifier(NameStr(column->attname))), column->atttypid,
                                 equality_of(column), values[i], column->atttypid);
    }
    return sql->data;
}

} // namespace

// As a trigger gets it, with null for each virtual column.
const char *whole_row(Relation table)
{
    StringInfo fields = makeStringInfo();
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++)
        if (Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i); !column->attisdropped)
            appendStringInfo(fields, "%s%s", fields->len > 0 ? ", " : "",
                             is_stored(column) ? psprintf("t.%s", quote_identifier(NameStr(column->attname))) : "NULL");
    return psprintf("ROW(%s)::%s", fields->data, qualified_name(table));
}

RowLookup prepare_lookup(Relation table, const CapturePlan &plan)
{
    RowLookup lookup{.table = table};
    identify(&lookup, plan);

    auto *types = static_cast<Oid *>(palloc(sizeof(Oid) * lookup.count));
    auto **parameters = static_cast<const char **>(palloc(sizeof(char *) * lookup.count));
    for (int i = 0; i < lookup.count; i++) {
        types[i] = column_at(lookup, i)->atttypid;
        parameters[i] = psprintf("$%d", i + 1);
    }
    const char *sql = psprintf("SELECT %s FROM %s WHERE %s FOR UPDATE OF t", whole_row(table), from_item(table, "t"),
                               identifies(lookup, {parameters, static_cast<std::size_t>(lookup.count)}));
    lookup.plan = SPI_prepare(sql, lookup.count, types);
    if (lookup.plan == nullptr)
        elog(ERROR, "could not prepare %s", sql);
    return lookup;
}

TupleTableSlot *find_and_lock(const RowLookup &lookup, Jsonb *image)
{
    auto *values = static_cast<Datum *>(palloc(sizeof(Datum) * lookup.count));
    for (int i = 0; i < lookup.count; i++) {
        Form_pg_attribute column = column_at(lookup, i);
        const char *text = image != nullptr ? image_text(image, NameStr(column->attname)) : nullptr;
        if (text == nullptr)
            ereport(
                ERROR, errcode(ERRCODE_DATA_EXCEPTION),
                errmsg("could not identify the row of table \"%s\"", RelationGetRelationName(lookup.table)),
                errdetail("The value of its column \"%s\" is null, or could not be read.", NameStr(column->attname)),
                errhint("Emit an event with outbox.emit() and delete the row of outbox.capture_failure."));
        values[i] = value_of_text(column, text);
    }
    const int code = SPI_execute_plan(lookup.plan, values, nullptr, false, 1);
    if (code != SPI_OK_SELECT)
        elog(ERROR, "could not look a row up: %s", SPI_result_code_string(code));
    if (SPI_processed == 0)
        return nullptr;
    bool is_null = false;
    const Datum row = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &is_null);
    TupleTableSlot *slot = slot_of_row(lookup.table, row);
    SPI_freetuptable(SPI_tuptable);
    return slot;
}

} // namespace outbox::capture
