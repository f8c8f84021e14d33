#include "log/write/insert.hpp"

#include "pg/compat.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/genam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_am.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
}

namespace outbox::log {

namespace {

void insert_entry(Relation table, Relation index, IndexInfo *info, TupleTableSlot *row, EState *estate)
{
    Datum values[INDEX_MAX_KEYS];
    bool is_null[INDEX_MAX_KEYS];
    FormIndexDatum(info, row, estate, values, is_null);
    index_insert(index, values, is_null, &row->tts_tid, table,
                 index->rd_index->indisunique ? UNIQUE_CHECK_YES : UNIQUE_CHECK_NO, false, info);
}

// On expressions, with a predicate, or of another kind, which may keep buffers in its IndexInfo: none of ours, but an
// owner may add one. What it takes is given back with each row.
void insert_into_foreign_index(Relation table, Relation index, TupleTableSlot *row)
{
    EState *estate = CreateExecutorState();
    MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);
    ExprContext *context = GetPerTupleExprContext(estate);
    context->ecxt_scantuple = row;
    IndexInfo *info = BuildIndexInfo(index);
    ExprState *predicate = ExecPrepareQual(info->ii_Predicate, estate);
    if (ExecQual(predicate, context)) {
        insert_entry(table, index, info, row, estate);
        pg::compat::end_index_insert(index, info);
    }
    MemoryContextSwitchTo(caller);
    FreeExecutorState(estate);
}

Relation open_own_table(const char *name)
{
    const Oid oid = pg::table_oid(name);
    if (!OidIsValid(oid))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table outbox.%s does not exist", name),
                errdetail("The library is newer than the extension in this database."),
                errhint("Run ALTER EXTENSION outbox_relay UPDATE."));
    return table_open(oid, RowExclusiveLock);
}

} // namespace

void insert_into_index(Relation table, Relation index, IndexInfo *info, TupleTableSlot *row)
{
    if (likely(info->ii_Expressions == NIL && info->ii_Predicate == NIL && index->rd_rel->relam == BTREE_AM_OID))
        insert_entry(table, index, info, row, nullptr);
    else
        insert_into_foreign_index(table, index, row);
}

void fire_after_insert(Relation table, ItemPointerData row)
{
    if (likely(table->trigdesc == nullptr || !table->trigdesc->trig_insert_after_row))
        return;
    EState *estate = CreateExecutorState();
    MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);
    ResultRelInfo *target = makeNode(ResultRelInfo);
    InitResultRelInfo(target, table, 0, nullptr, 0);
    TupleTableSlot *slot = table_slot_create(table, &estate->es_tupleTable);
    if (!table_tuple_fetch_row_version(table, &row, SnapshotAny, slot))
        elog(ERROR, "could not fetch the new row of \"%s\"", RelationGetRelationName(table));
    estate->es_opened_result_relations = list_make1(target);
    AfterTriggerBeginQuery();
    ExecARInsertTriggers(estate, target, slot, NIL, nullptr);
    AfterTriggerEndQuery(estate);
    ExecResetTupleTable(estate->es_tupleTable, false);
    ExecCloseResultRelations(estate);
    MemoryContextSwitchTo(caller);
    FreeExecutorState(estate);
}

void insert_row(const char *table_name, const NamedValue *values, int count)
{
    Relation table = open_own_table(table_name);
    TupleTableSlot *row = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsVirtual);
    std::memset(row->tts_isnull, true, RelationGetDescr(table)->natts);
    for (int i = 0; i < count; i++) {
        const AttrNumber number = get_attnum(RelationGetRelid(table), values[i].column);
        if (number == InvalidAttrNumber || values[i].null)
            continue;
        row->tts_values[number - 1] = values[i].value;
        row->tts_isnull[number - 1] = false;
    }
    table_tuple_insert(table, ExecStoreVirtualTuple(row), GetCurrentCommandId(true), 0, nullptr);

    List *indexes = RelationGetIndexList(table);
    ListCell *cell = nullptr;
    foreach (cell, indexes) {
        Relation index = index_open(lfirst_oid(cell), RowExclusiveLock);
        IndexInfo *info = BuildIndexInfo(index);
        if (info->ii_ReadyForInserts)
            insert_into_index(table, index, info, row);
        index_close(index, NoLock);
    }
    fire_after_insert(table, row->tts_tid);
    ExecDropSingleTupleTableSlot(row);
    table_close(table, NoLock);
}

} // namespace outbox::log
