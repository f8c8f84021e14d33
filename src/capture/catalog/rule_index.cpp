#include "capture/catalog/rule_index.hpp"

#include "pg/extension.hpp"
#include "pg/pending_update.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/indexing.h"
#include "catalog/pg_proc.h"
#include "common/hashfn.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// The columns have a fixed width and are never null.
struct IndexRow {
    IndexKey key;
    Oid table;
};
constexpr AttrNumber name_attribute = 1;
constexpr AttrNumber scope_attribute = 2;
constexpr AttrNumber table_attribute = 3;

// Calls visit(tuple, row) until it returns false.
template <typename F>
void scan_index(Relation rows, const char *btree, std::span<ScanKeyData> keys, F &&visit)
{
    const Oid index = pg::table_oid(btree);
    SysScanDesc scan =
        systable_beginscan(rows, index, OidIsValid(index), SnapshotSelf, static_cast<int>(keys.size()), keys.data());
    while (HeapTuple tuple = systable_getnext(scan))
        if (!visit(tuple, *reinterpret_cast<const IndexRow *>(GETSTRUCT(tuple))))
            break;
    systable_endscan(scan);
}

template <typename F>
void scan_rows_of(Relation rows, Oid table, F &&visit)
{
    ScanKeyData key;
    ScanKeyInit(&key, table_attribute, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(table));
    scan_index(rows, "rule_index_targets", {&key, 1}, visit);
}

// Null: the table is missing or busy. Readers also take this lock, because REINDEX conflicts with no weaker one.
Relation open_rule_index(bool waits)
{
    const Oid oid = pg::table_oid("rule_index");
    // pg_upgrade brings the rows along, and keeps the OIDs of tables. An update fills the index again.
    if (!OidIsValid(oid) || IsBinaryUpgrade || RecoveryInProgress() || pg::is_update_pending())
        return nullptr;
    if (waits)
        return try_table_open(oid, RowExclusiveLock);
    return ConditionalLockRelationOid(oid, RowExclusiveLock) ? try_table_open(oid, NoLock) : nullptr;
}

bool is_index_complete(Relation rows)
{
    bool has_mark = false;
    scan_rows_of(rows, InvalidOid, [&](HeapTuple, const IndexRow &) { return has_mark = true; });
    return has_mark;
}

// Without this lock, a rule that is stored while the extension is updated would be missing from the new index.
void lock_all_rules(LOCKMODE mode)
{
    LockDatabaseObject(ProcedureRelationId, pg::function_oid("capture"), 0, mode);
}

void insert_index_row(Relation rows, const IndexRow &row)
{
    std::array values{Int32GetDatum(row.key.name), Int32GetDatum(row.key.scope), ObjectIdGetDatum(row.table)};
    std::array<bool, 3> nulls{};
    CatalogTupleInsert(rows, heap_form_tuple(RelationGetDescr(rows), values.data(), nulls.data()));
}

} // namespace

IndexKey index_key(std::string_view name, std::string_view scope)
{
    const auto hash = [](std::string_view text) {
        return static_cast<std::int32_t>(
            hash_bytes(reinterpret_cast<const unsigned char *>(text.data()), static_cast<int>(text.size())));
    };
    return {hash(name), hash(scope)};
}

bool search_index(const char *name, const char *scope, bool (*visit)(Oid, void *), void *context)
{
    Relation rows = open_rule_index(false);
    if (rows == nullptr)
        return false;
    const IndexKey wanted = index_key(name, scope != nullptr ? scope : "");
    std::array<ScanKeyData, 2> keys{};
    ScanKeyInit(&keys.front(), name_attribute, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(wanted.name));
    ScanKeyInit(&keys.back(), scope_attribute, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(wanted.scope));
    const bool is_usable = is_index_complete(rows);
    if (is_usable)
        scan_index(rows, "rule_index_names", std::span(keys).first(scope != nullptr ? 2 : 1),
                   [&](HeapTuple, const IndexRow &row) { return visit(row.table, context); });
    table_close(rows, RowExclusiveLock);
    return is_usable;
}

// A key that stays keeps its row, so that a concurrent reader cannot miss it.
void write_index(Oid table, std::span<IndexKey> keys, OtherKeys others)
{
    if (!keys.empty())
        lock_all_rules(RowExclusiveLock);
    Relation rows = open_rule_index(!keys.empty());
    if (rows == nullptr)
        return;
    std::ranges::sort(keys);
    keys = keys.first(std::unique(keys.begin(), keys.end()) - keys.begin());
    auto *is_stored = static_cast<bool *>(palloc0(keys.size()));
    bool has_written = false;
    scan_rows_of(rows, table, [&](HeapTuple tuple, const IndexRow &row) {
        if (const auto found = std::ranges::lower_bound(keys, row.key); found != keys.end() && *found == row.key) {
            is_stored[found - keys.begin()] = true;
        } else if (others == OtherKeys::remove) {
            CatalogTupleDelete(rows, &tuple->t_self);
            has_written = true;
        }
        return true;
    });
    for (std::size_t i = 0; i < keys.size(); i++) {
        CHECK_FOR_INTERRUPTS();
        if (!is_stored[i])
            insert_index_row(rows, {keys[i], table});
        has_written |= !is_stored[i];
    }
    table_close(rows, has_written ? NoLock : RowExclusiveLock);
    CommandCounterIncrement();
}

void complete_index(void (*write_all)())
{
    lock_all_rules(ShareRowExclusiveLock);
    write_all();
    IndexKey mark{};
    write_index(InvalidOid, {&mark, 1}, OtherKeys::keep);
}

} // namespace outbox::capture
