#include "capture/plan/key_order.hpp"

#include "capture/plan/table_source.hpp"
#include "capture/rule/rule.hpp"

extern "C" {
#include "access/genam.h"
#include "catalog/pg_am.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/ruleutils.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

const TypeCacheEntry &default_order(Oid type)
{
    return *lookup_type_cache(type, TYPECACHE_BTREE_OPFAMILY);
}

} // namespace

KeyOrder::KeyOrder(Relation table)
{
    const Oid oid = key_index(table);
    if (!OidIsValid(oid))
        ereport(ERROR, errcode(ERRCODE_INVALID_TABLE_DEFINITION),
                errmsg("cannot backfill table \"%s\" without a primary key", RelationGetRelationName(table)),
                errhint("Add a primary key, or a unique index on NOT NULL columns."));
    TupleDesc attributes = CreateTupleDescCopy(RelationGetDescr(table));
    Relation index = index_open(oid, AccessShareLock);
    const bool is_btree = index->rd_rel->relam == BTREE_AM_OID; // a key WITHOUT OVERLAPS is not
    for (; count_ < IndexRelationGetNumberOfKeyAttributes(index); count_++) {
        Form_pg_attribute attribute = TupleDescAttr(attributes, index->rd_index->indkey.values[count_] - 1);
        const TypeCacheEntry &usual = default_order(attribute->atttypid);
        columns_.at(count_) = {attribute, is_btree ? index->rd_opfamily[count_] : usual.btree_opf,
                               is_btree ? index->rd_opcintype[count_] : usual.btree_opintype,
                               index->rd_indcollation[count_]};
    }
    index_close(index, NoLock);
}

KeyOrder::Values KeyOrder::columns(const char *prefix) const
{
    auto **names = static_cast<const char **>(palloc(sizeof(char *) * count_));
    for (int i = 0; i < count_; i++)
        names[i] = psprintf("%s%s", prefix, quote_identifier(NameStr(columns_.at(i).attribute->attname)));
    return {names, static_cast<std::size_t>(count_)};
}

const char *KeyOrder::describe() const
{
    return comma_list(count_, [&](int i) {
        const Column &column = columns_.at(i);
        const Oid type = column.attribute->atttypid;
        return psprintf("%d:%u:%u%s", column.attribute->attnum, type, column.collation,
                        column.family == default_order(type).btree_opf ? "" : psprintf(":%u", column.family));
    });
}

// The cast makes the operator an exact match, which no other operator in its schema can beat.
const char *KeyOrder::operand(int column, const char *value) const
{
    auto [attribute, family, type, collation] = columns_.at(column);
    const Oid target = get_typtype(type) == TYPTYPE_PSEUDO ? getBaseType(attribute->atttypid) : type;
    return psprintf(
        "(%s)::%s%s%s", value, format_type_extended(target, -1, FORMAT_TYPE_TYPEMOD_GIVEN | FORMAT_TYPE_FORCE_QUALIFY),
        OidIsValid(collation) ? " COLLATE " : "", OidIsValid(collation) ? generate_collation_name(collation) : "");
}

const char *KeyOrder::operator_of(int column, StrategyNumber strategy) const
{
    const Column &key = columns_.at(column);
    return qualified_operator(get_opfamily_member(key.family, key.type, key.type, static_cast<int16>(strategy)));
}

const char *KeyOrder::sort_list(Values key, StrategyNumber strategy) const
{
    return comma_list(count_,
                      [&](int i) { return psprintf("%s USING %s", operand(i, key[i]), operator_of(i, strategy)); });
}

const char *KeyOrder::compare_rows(Values left, Values right, int first, int end, StrategyNumber strategy) const
{
    const auto row = [&](Values values) {
        return comma_list(end - first, [&](int i) { return operand(first + i, values[first + i]); });
    };
    return psprintf("(%s) %s (%s)", row(left), operator_of(first, strategy), row(right));
}

// A row comparison has one operator name. Columns whose operators are named differently need a comparison of their own.
const char *KeyOrder::compare(Values left, Values right, int first, StrategyNumber strategy) const
{
    int end = first + 1;
    while (end < count_ && strcmp(operator_of(end, strategy), operator_of(first, strategy)) == 0)
        end++;
    if (end == count_)
        return compare_rows(left, right, first, end, strategy);
    const bool greater = strategy == BTGreaterStrategyNumber;
    return psprintf("(%s AND (%s OR %s))",
                    compare_rows(left, right, first, end, greater ? BTGreaterEqualStrategyNumber : strategy),
                    compare_rows(left, right, first, end, greater ? strategy : BTLessStrategyNumber),
                    compare(left, right, end, strategy));
}

const char *KeyOrder::equal(Values left, Values right) const
{
    const char *all = "true";
    for (int i = 0; i < count_; i++)
        all = psprintf("%s AND %s", all, compare_rows(left, right, i, i + 1, BTEqualStrategyNumber));
    return all;
}

} // namespace outbox::capture
