#include "capture/lists/keyed_table.hpp"

#include "pg/array.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/nbtree.h"
#include "access/relscan.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_am.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_coerce.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/numeric.h"
#include "utils/snapmgr.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

using Spelling = KeyColumn::Spelling;

// B-tree deduplication needs the same promise: equal values have equal bytes. It overlooks the padding of char(n).
bool has_one_spelling(const TypeCacheEntry &type, Oid collation)
{
    const Oid proof = get_opfamily_proc(type.btree_opf, type.btree_opintype, type.btree_opintype, BTEQUALIMAGE_PROC);
    return type.type_id != BPCHAROID && OidIsValid(proof) &&
           DatumGetBool(OidFunctionCall1Coll(proof, collation, type.btree_opintype));
}

void prepare_comparison(KeyColumn *column, const char *name)
{
    const TypeCacheEntry &type =
        *lookup_type_cache(column->type, TYPECACHE_BTREE_OPFAMILY | TYPECACHE_EQ_OPR | TYPECACHE_HASH_EXTENDED_PROC);
    if (has_one_spelling(type, column->collation)) {
        column->spelling = Spelling::unique;
    } else if (column->type == NUMERICOID) {
        column->spelling = Spelling::numeric;
    } else if (TypeCategory(column->type) == TYPCATEGORY_STRING && OidIsValid(type.hash_extended_proc)) {
        column->spelling = Spelling::hashed;
        fmgr_info(type.hash_extended_proc, &column->hash);
    } else {
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("lists cannot refer to column \"%s\" of type %s", name, format_type_be(column->type)),
                errhint("Use an \"entity_id\" of integers, numerics, UUIDs, strings, dates or timestamps."));
    }
    fmgr_info(get_opcode(type.eq_opr), &column->equal);
}

// Two seeds give 128 bits.
const char *hash_text(KeyColumn *column, Datum value)
{
    const auto hash = [&](std::uint64_t seed) {
        return DatumGetUInt64(FunctionCall2Coll(&column->hash, column->collation, value, UInt64GetDatum(seed)));
    };
    return psprintf(UINT64_FORMAT "-" UINT64_FORMAT, hash(1), hash(2));
}

bool is_integer(Oid type)
{
    return type == INT2OID || type == INT4OID || type == INT8OID;
}

bool is_text(Oid type)
{
    return type == TEXTOID || type == VARCHAROID;
}

// The types are comparable. Returns false if the value is out of range, and so equals no value of the other type.
bool convert_key(Datum *value, Oid from, Oid to)
{
    if (likely(from == to) || !is_integer(to))
        return true;
    const auto read = [](Datum integer, Oid type) -> std::int64_t {
        if (type == INT8OID)
            return DatumGetInt64(integer);
        return type == INT4OID ? DatumGetInt32(integer) : DatumGetInt16(integer);
    };
    const std::int64_t number = read(*value, from);
    if (to == INT8OID)
        *value = Int64GetDatum(number);
    else
        *value = Int32GetDatum(to == INT4OID ? static_cast<std::int32_t>(number) : static_cast<std::int16_t>(number));
    return read(*value, to) == number;
}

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

Node *without_relabeling(void *operand)
{
    return IsA(operand, RelabelType) ? reinterpret_cast<Node *>(static_cast<RelabelType *>(operand)->arg)
                                     : static_cast<Node *>(operand);
}

bool is_index_column(void *operand, Relation index, int position)
{
    const Node *bare = without_relabeling(operand);
    const AttrNumber column = index->rd_index->indkey.values[position];
    return column != 0 && IsA(bare, Var) && reinterpret_cast<const Var *>(bare)->varattno == column;
}

// Returns false unless the clause allows this column of the index only one value, as `owner_type = 'Issue'` does.
bool make_fixed_key(Node *clause, Relation index, int position, ScanKey key)
{
    const auto number = static_cast<AttrNumber>(position + 1);
    if (IsA(clause, NullTest)) {
        const NullTest *test = castNode(NullTest, clause);
        ScanKeyEntryInitialize(key, SK_ISNULL | SK_SEARCHNULL, number, InvalidStrategy, InvalidOid, InvalidOid,
                               InvalidOid, 0);
        return test->nulltesttype == IS_NULL && !test->argisrow && is_index_column(test->arg, index, position);
    }
    // The planner has reduced a comparison with true or false to the column itself.
    if (const bool is_negated = is_notclause(clause);
        is_index_column(is_negated ? static_cast<void *>(get_notclausearg(clause)) : clause, index, position)) {
        ScanKeyInit(key, number, BTEqualStrategyNumber, equality_of(index, position), BoolGetDatum(!is_negated));
        return true;
    }
    if (!is_opclause(clause) || get_rightop(clause) == nullptr)
        return false;
    const OpExpr *comparison = castNode(OpExpr, clause);
    const bool is_reversed = IsA(get_leftop(clause), Const);
    Node *value = is_reversed ? get_leftop(clause) : get_rightop(clause);
    const Oid equals = is_reversed ? get_commutator(comparison->opno) : comparison->opno;
    if (!is_index_column(is_reversed ? get_rightop(clause) : get_leftop(clause), index, position) ||
        !IsA(value, Const) || castNode(Const, value)->constisnull ||
        get_op_opfamily_strategy(equals, index->rd_opfamily[position]) != BTEqualStrategyNumber ||
        !agree_on_equality(index->rd_indcollation[position], comparison->inputcollid))
        return false;
    Oid column_type = InvalidOid;
    Oid value_type = InvalidOid;
    op_input_types(equals, &column_type, &value_type);
    ScanKeyEntryInitialize(key, 0, number, BTEqualStrategyNumber, value_type, index->rd_indcollation[position],
                           get_opcode(equals), castNode(Const, value)->constvalue);
    return column_type == index->rd_opcintype[position];
}

bool find_fixed_key(const Condition *condition, Relation index, int position, ScanKey key)
{
    ListCell *cell = nullptr;
    foreach (cell, condition != nullptr ? make_ands_implicit(condition->expression) : NIL)
        if (make_fixed_key(static_cast<Node *>(lfirst(cell)), index, position, key))
            return true;
    return false;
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

EntityKey compile_entity_key(const Rule &rule, TupleDesc table)
{
    const int count = rule.entity_id.count;
    if (count > INDEX_MAX_KEYS)
        ereport(ERROR, errcode(ERRCODE_TOO_MANY_COLUMNS),
                errmsg("\"entity_id\" of a coalescing rule has more than %d columns", INDEX_MAX_KEYS),
                errhint("Name the columns of the primary key."));
    const EntityKey key{.columns = pg::make_array<KeyColumn>(count),
                        .formats = {.count = count, .columns = pg::make_array<Column>(count).data()}};
    for (int i = 0; i < count; i++) {
        const int place = find_column(table, rule.entity_id.items[i]);
        Form_pg_attribute attribute = TupleDescAttr(table, place);
        KeyColumn &column = key.columns[i];
        column = {.type = getBaseType(attribute->atttypid), .collation = attribute->attcollation};
        if (!rule.lists.empty())
            prepare_comparison(&column, NameStr(attribute->attname));
        Column &format = key.formats.columns[i];
        format = describe_column(table, place);
        format.index = static_cast<std::int16_t>(i);
        if (column.spelling != Spelling::unique)
            format.format = format_of_type(TEXTOID);
    }
    return key;
}

text *identity_of(const EntityKey &key, const KeyValues &values)
{
    KeyValues parts = values;
    for (std::size_t i = 0; i < key.columns.size(); i++) {
        if (key.columns[i].spelling == Spelling::numeric)
            parts[i] = CStringGetTextDatum(numeric_normalize(DatumGetNumeric(values[i])));
        else if (key.columns[i].spelling == Spelling::hashed)
            parts[i] = CStringGetTextDatum(hash_text(&key.columns[i], values[i]));
    }
    return key_text(key.formats, row_of_key(parts));
}

bool are_comparable_keys(Oid type, Oid other)
{
    return type == other || (is_integer(type) && is_integer(other)) || (is_text(type) && is_text(other));
}

KeyedTable::KeyedTable(Relation table, const EntityKey &key, const Value &names, const Condition *condition)
    : table_(RelationGetRelid(table)), key_(key.columns), parts_(pg::make_array<Part>(key_.size()))
{
    for (std::size_t i = 0; i < parts_.size(); i++) {
        Form_pg_attribute column =
            TupleDescAttr(RelationGetDescr(table), find_column(RelationGetDescr(table), names.items[i]));
        if (pg::is_virtual(column))
            ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                    errmsg("virtual column \"%s\" cannot link a list to its entity", names.items[i]),
                    errdetail("It cannot have an index, so each event would read all of table \"%s\".",
                              RelationGetRelationName(table)),
                    errhint("Use a STORED column."));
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

// An index serves as far as its leading columns belong to the key, or have a value that the condition fixes. The best
// one has the most key columns. Among equals, fixed values and a predicate skip the rows outside the list.
void KeyedTable::consider_index(Relation index, const Condition *condition)
{
    if (index->rd_rel->relam != BTREE_AM_OID || !index->rd_index->indisvalid || !covers(index, condition))
        return;
    const std::span<SearchKey> keys = pg::make_array<SearchKey>(IndexRelationGetNumberOfKeyAttributes(index));
    int count = 0;
    for (; count < std::ssize(keys); count++) {
        SearchKey &next = keys[count];
        next.part = part_of(index, count);
        if (next.part >= 0)
            ScanKeyEntryInitialize(&next.key, 0, static_cast<AttrNumber>(count + 1), BTEqualStrategyNumber, InvalidOid,
                                   index->rd_indcollation[count], equality_of(index, count), 0);
        else if (!find_fixed_key(condition, index, count, &next.key))
            break;
    }
    const auto merit_of = [](std::span<SearchKey> used) {
        return std::pair(std::ranges::count_if(used, [](const SearchKey &each) { return each.part >= 0; }),
                         used.size());
    };
    const auto merit = merit_of(keys.first(count));
    const auto best = merit_of(scan_keys_);
    if (merit.first == 0 || merit < best || (merit == best && RelationGetIndexPredicate(index) == NIL))
        return;
    index_ = RelationGetRelid(index);
    scan_keys_ = keys.first(count);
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
        scan.sequential = pg::compat::scan_table(scan.table, scan_snapshot());
        return scan;
    }
    ScanKeyData keys[INDEX_MAX_KEYS];
    const int count = static_cast<int>(scan_keys_.size());
    for (int i = 0; i < count; i++) {
        const int part = scan_keys_[i].part;
        keys[i] = scan_keys_[i].key;
        if (part < 0)
            continue;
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
