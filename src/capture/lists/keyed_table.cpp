#include "capture/lists/keyed_table.hpp"

#include "pg/array.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/relscan.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_am.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "storage/bufmgr.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

bool agree_on_equality(Oid collation, Oid other)
{
    const auto is_deterministic = [](Oid oid) { return !OidIsValid(oid) || get_collation_isdeterministic(oid); };
    return collation == other || (is_deterministic(collation) && is_deterministic(other));
}

RegProcedure equality_of(Relation index, int position)
{
    const Oid type = index->rd_opcintype[position];
    return get_opcode(get_opfamily_member(index->rd_opfamily[position], type, type, BTEqualStrategyNumber));
}

bool covers(Relation index, const Condition *condition)
{
    List *predicate = RelationGetIndexPredicate(index);
    return predicate == NIL ||
           (condition != nullptr && predicate_implied_by(predicate, make_ands_implicit(condition->expression), false));
}

// Under SERIALIZABLE, a scan with an MVCC snapshot takes predicate locks, and two writers of one entity would then fail
// each other. Such a scan reads every version instead, and is_visible() applies the snapshot.
Snapshot scan_snapshot()
{
    return IsolationIsSerializable() ? SnapshotAny : GetActiveSnapshot();
}

bool is_visible(Relation table, TupleTableSlot *row)
{
    if (!IsolationIsSerializable())
        return true;
    const Buffer page =
        TTS_IS_BUFFERTUPLE(row) ? reinterpret_cast<BufferHeapTupleTableSlot *>(row)->buffer : InvalidBuffer;
    if (BufferIsValid(page))
        LockBuffer(page, BUFFER_LOCK_SHARE);
    const bool visible = table_tuple_satisfies_snapshot(table, row, GetActiveSnapshot());
    if (BufferIsValid(page))
        LockBuffer(page, BUFFER_LOCK_UNLOCK);
    return visible;
}

} // namespace

KeyedTable::KeyedTable(Relation table, const EntityKey &key, const Value &names, const Condition *condition)
    : table_(RelationGetRelid(table)), key_(key.columns), parts_(pg::make_array<Part>(key_.size()))
{
    for (std::size_t i = 0; i < parts_.size(); i++) {
        Form_pg_attribute column =
            TupleDescAttr(RelationGetDescr(table), find_column(RelationGetDescr(table), names.items[i]));
        parts_[i] = {.number = column->attnum, .type = getBaseType(column->atttypid)};
    }
    ListCell *cell = nullptr;
    foreach (cell, RelationGetIndexList(table)) {
        Relation index = index_open(lfirst_oid(cell), AccessShareLock);
        consider_index(index, condition);
        index_close(index, AccessShareLock);
    }
}

// The key column that this column of the index can search for; -1: none.
int KeyedTable::part_of(Relation index, int position) const
{
    const auto part = std::ranges::find(parts_, index->rd_index->indkey.values[position], &Part::number);
    if (part == parts_.end())
        return -1;
    const int number = static_cast<int>(part - parts_.begin());
    const bool compares_alike =
        part->type != key_[number].type || equality_of(index, position) == key_[number].equal.fn_oid;
    return compares_alike && agree_on_equality(index->rd_indcollation[position], key_[number].collation) ? number : -1;
}

// The best index starts with the most key columns. Among equals, a partial one skips the rows outside the list.
void KeyedTable::consider_index(Relation index, const Condition *condition)
{
    if (index->rd_rel->relam != BTREE_AM_OID || !index->rd_index->indisvalid || !covers(index, condition))
        return;
    int count = 0;
    while (count < IndexRelationGetNumberOfKeyAttributes(index) && part_of(index, count) >= 0)
        count++;
    const int best = static_cast<int>(scan_keys_.size());
    if (count == 0 || count < best || (count == best && RelationGetIndexPredicate(index) == NIL))
        return;
    index_ = RelationGetRelid(index);
    scan_keys_ = pg::make_array<ScanKeyData>(count);
    for (int i = 0; i < count; i++)
        ScanKeyEntryInitialize(&scan_keys_[i], 0, static_cast<AttrNumber>(i + 1), BTEqualStrategyNumber, InvalidOid,
                               index->rd_indcollation[i], equality_of(index, i), Int32GetDatum(part_of(index, i)));
}

bool KeyedTable::read_key(TupleTableSlot *row, KeyValues *key) const
{
    for (std::size_t i = 0; i < parts_.size(); i++) {
        bool is_null = false;
        (*key)[i] = slot_getattr(row, parts_[i].number, &is_null);
        if (is_null || !convert_key(&(*key)[i], parts_[i].type, key_[i].type))
            return false;
    }
    return true;
}

KeyedTable::Scan KeyedTable::begin_scan(const KeyValues &key) const
{
    Scan scan{.table = table_open(table_, NoLock)};
    scan.row = table_slot_create(scan.table, nullptr);
    if (!has_index()) {
        scan.sequential = table_beginscan(scan.table, scan_snapshot(), 0, nullptr);
        return scan;
    }
    ScanKeyData keys[INDEX_MAX_KEYS];
    const int count = static_cast<int>(scan_keys_.size());
    for (int i = 0; i < count; i++) {
        const int part = DatumGetInt32(scan_keys_[i].sk_argument);
        keys[i] = scan_keys_[i];
        keys[i].sk_argument = key[part];
        if (!convert_key(&keys[i].sk_argument, key_[part].type, parts_[part].type))
            return scan;
    }
    scan.by_index =
        pg::compat::index_beginscan(scan.table, index_open(index_, AccessShareLock), scan_snapshot(), count);
    index_rescan(scan.by_index, keys, count, nullptr, 0);
    return scan;
}

bool KeyedTable::has_key(TupleTableSlot *row, const KeyValues &key) const
{
    KeyValues found{};
    if (!read_key(row, &found))
        return false;
    for (std::size_t i = 0; i < key_.size(); i++)
        if (!DatumGetBool(FunctionCall2Coll(&key_[i].equal, key_[i].collation, found[i], key[i])))
            return false;
    return true;
}

bool KeyedTable::next_row(const Scan &scan, const KeyValues &key) const
{
    const auto advance = [&] {
        if (scan.by_index != nullptr)
            return index_getnext_slot(scan.by_index, ForwardScanDirection, scan.row);
        return scan.sequential != nullptr && table_scan_getnextslot(scan.sequential, ForwardScanDirection, scan.row);
    };
    while (advance()) {
        CHECK_FOR_INTERRUPTS();
        if (is_visible(scan.table, scan.row) && has_key(scan.row, key))
            return true;
    }
    return false;
}

void KeyedTable::end_scan(const Scan &scan)
{
    ExecDropSingleTupleTableSlot(scan.row);
    if (scan.by_index != nullptr) {
        Relation index = scan.by_index->indexRelation;
        index_endscan(scan.by_index);
        index_close(index, NoLock);
    } else if (scan.sequential != nullptr) {
        table_endscan(scan.sequential);
    }
    table_close(scan.table, NoLock);
}

} // namespace outbox::capture
