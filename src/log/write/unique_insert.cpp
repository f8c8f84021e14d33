#include "log/write/unique_insert.hpp"

#include "pg/extension.hpp"

extern "C" {
#include "access/genam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "executor/tuptable.h"
#include "nodes/execnodes.h"
#include "storage/lmgr.h"
#include "utils/rel.h"
}

namespace outbox::log {

namespace {

// InvalidOid: the table is not as the extension has created it.
Oid only_index_of(Relation table, std::size_t columns)
{
    List *indexes = RelationGetIndexList(table);
    const bool has_follower = table->trigdesc != nullptr && table->trigdesc->trig_insert_after_row; // as of pg_repack
    const bool is_plain = list_length(indexes) == 1 && !has_follower &&
                          static_cast<std::size_t>(RelationGetDescr(table)->natts) == columns;
    list_free(indexes);
    return is_plain ? table->rd_pkindex : InvalidOid;
}

// The executor's speculative insertion: a concurrent insert of the key waits only until this one is confirmed or taken
// back, so two transactions cannot deadlock over one key.
bool insert_speculatively(Relation table, Relation index, std::span<const Datum> values)
{
    TupleTableSlot *row = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
    std::ranges::copy(values, row->tts_values);
    std::fill_n(row->tts_isnull, values.size(), false);
    std::array<Datum, INDEX_MAX_KEYS> key{};
    std::array<bool, INDEX_MAX_KEYS> is_null{};
    for (int i = 0; i < IndexRelationGetNumberOfAttributes(index); i++)
        key[i] = values[index->rd_index->indkey.values[i] - 1];
    IndexInfo unused_by_btree{};

    const TransactionId xid = GetCurrentTransactionId();
    const uint32 token = SpeculativeInsertionLockAcquire(xid);
    table_tuple_insert_speculative(table, ExecStoreVirtualTuple(row), GetCurrentCommandId(true), 0, nullptr, token);
    const bool is_unique = index_insert(index, key.data(), is_null.data(), &row->tts_tid, table, UNIQUE_CHECK_PARTIAL,
                                        false, &unused_by_btree);
    table_tuple_complete_speculative(table, row, token, is_unique);
    SpeculativeInsertionLockRelease(xid);
    ExecDropSingleTupleTableSlot(row);
    return is_unique;
}

} // namespace

bool try_unique_insert(const char *name, std::span<const Datum> values)
{
    Relation table = try_table_open(pg::table_oid(name), RowExclusiveLock);
    if (table == nullptr)
        return false;
    bool is_inserted = false;
    if (const Oid key = only_index_of(table, values.size()); OidIsValid(key)) {
        Relation index = index_open(key, RowExclusiveLock);
        is_inserted = insert_speculatively(table, index, values);
        index_close(index, NoLock);
    }
    table_close(table, NoLock);
    return is_inserted;
}

} // namespace outbox::log
