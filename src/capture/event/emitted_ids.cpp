#include "capture/event/emitted_ids.hpp"

#include "log/log_owner.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"

extern "C" {
#include "access/genam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "executor/tuptable.h"
#include "nodes/execnodes.h"
#include "storage/lmgr.h"
#include "utils/rel.h"
}

#include <span>

namespace outbox::capture {

namespace {

// The usual case of INSERT ... ON CONFLICT DO NOTHING. Like log/write/insert.hpp, it does without the executor, the
// user's privileges and BEFORE triggers.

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

// Inserts a row without nulls into a table of schema outbox, whose only index is its primary key. Returns false if the
// key may exist, or if someone has added an index, a column or an AFTER trigger. The statement must then decide,
// because it waits for the key's other writer and applies the isolation level.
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

// Returns true if a row was written. ON CONFLICT always uses the index and takes no predicate lock.
bool upsert(SPIPlanPtr *plan, const char *action, const pg_uuid_t *event_id, log::EventId id)
{
    const log::CallerIdentity caller = log::become_log_owner();
    const int nest_level = pg::enter_own_statement();
    SPI_connect();
    if (*plan == nullptr) {
        Oid types[] = {UUIDOID, INT8OID};
        *plan = pg::kept_plan(
            psprintf("INSERT INTO outbox.emitted (event_id, id) VALUES ($1, $2) ON CONFLICT %s", action), 2, types);
    }
    Datum values[] = {UUIDPGetDatum(event_id), Int64GetDatum(id.value)};
    if (SPI_execute_plan(*plan, values, nullptr, false, 0) != SPI_OK_INSERT)
        elog(ERROR, "could not insert into outbox.emitted");
    const bool written = SPI_processed == 1;
    SPI_finish();
    pg::leave_own_statement(nest_level);
    log::become_caller(caller);
    return written;
}

} // namespace

bool claim_event_id(const pg_uuid_t *event_id, log::EventId id)
{
    static SPIPlanPtr plan;
    // The direct insert leaves a dead row for a duplicate, so it pauses after one. The statement checks first, but an
    // apply worker would plan it again for each row, because upsert() changes session_replication_role.
    constexpr int pause_after_duplicate = 20; // new IDs
    static int pause = 0;
    const std::array values{UUIDPGetDatum(event_id), Int64GetDatum(id.value)};
    if (pause == 0 && try_unique_insert("emitted", values))
        return true;
    const bool is_new = upsert(&plan, "DO NOTHING", event_id, id);
    pause = is_new ? std::max(pause - 1, 0) : pause_after_duplicate;
    return is_new;
}

void move_event_id(const pg_uuid_t *event_id, log::EventId id)
{
    static SPIPlanPtr plan;
    (void)upsert(&plan, "(event_id) DO UPDATE SET id = $2", event_id, id);
}

void move_event_ids(Datum event_ids, Datum ids)
{
    static SPIPlanPtr plan;
    const std::array<Oid, 2> types{UUIDARRAYOID, INT8ARRAYOID};
    std::array values{event_ids, ids};
    SPI_connect();
    if (plan == nullptr)
        plan = pg::kept_plan("INSERT INTO outbox.emitted (event_id, id)"
                             " SELECT event_id, max(id) FROM unnest($1, $2) AS e (event_id, id) GROUP BY event_id"
                             " ON CONFLICT (event_id) DO UPDATE SET id = excluded.id",
                             types.size(), types.data(), CURSOR_OPT_GENERIC_PLAN);
    (void)SPI_execute_plan(plan, values.data(), nullptr, false, 0);
    SPI_finish();
}

} // namespace outbox::capture
