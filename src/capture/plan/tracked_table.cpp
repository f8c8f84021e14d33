#include "capture/plan/tracked_table.hpp"

#include "capture/rule/target.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "executor/spi.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

void require_owner(Oid table)
{
    if (!pg::compat::owns_table(table, GetUserId()))
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                errmsg("must be owner of table \"%s\"", get_rel_name(table)),
                errhint("Events are made with the owner's privileges: call the function as the owner."));
}

} // namespace

Relation open_tracked(Oid table_oid)
{
    Relation table = open_target(table_oid);
    require_owner(table_oid);
    ListCell *cell = nullptr;
    foreach (cell, capture_triggers(table))
        require_owner(table_of_rule(*static_cast<Trigger *>(lfirst(cell)), table));
    return table;
}

CapturePlan *plan_of(const Trigger &trigger, Relation table, Rule *complete)
{
    Rule rule = parse_trigger_rule(trigger);
    CapturePlan *plan = compile_trigger_rule(&rule, trigger, table);
    if (complete != nullptr)
        *complete = rule;
    return plan;
}

Datum row_of_json(Relation table, Datum base, bool no_base, Datum json)
{
    MemoryContext caller = CurrentMemoryContext;
    Oid types[] = {table->rd_rel->reltype, JSONBOID};
    Datum values[] = {base, json};
    const char nulls[] = {no_base ? 'n' : ' ', ' '};

    SPI_connect();
    if (SPI_execute_with_args("SELECT pg_catalog.jsonb_populate_record($1, $2)", 2, types, values, nulls, true, 1) !=
            SPI_OK_SELECT ||
        SPI_processed != 1)
        elog(ERROR, "could not make a row of JSON");
    bool is_null = false;
    const Datum row = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &is_null);
    MemoryContext spi = MemoryContextSwitchTo(caller);
    const Datum copy = datumCopy(row, false, -1);
    MemoryContextSwitchTo(spi);
    SPI_finish();
    return copy;
}

TupleTableSlot *slot_of_row(Relation table, Datum row)
{
    HeapTupleHeader header = DatumGetHeapTupleHeader(row);
    HeapTupleData tuple{};
    tuple.t_len = HeapTupleHeaderGetDatumLength(header);
    ItemPointerSetInvalid(&tuple.t_self);
    tuple.t_tableOid = RelationGetRelid(table);
    tuple.t_data = header;
    TupleTableSlot *slot =
        MakeSingleTupleTableSlot(CreateTupleDescCopyConstr(RelationGetDescr(table)), &TTSOpsHeapTuple);
    return ExecStoreHeapTuple(heap_copytuple(&tuple), slot, false);
}

} // namespace outbox::capture
