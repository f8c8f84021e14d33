#include "capture/lists/entity_key.hpp"

#include "pg/array.hpp"

extern "C" {
#include "access/nbtree.h"
#include "catalog/pg_type.h"
#include "parser/parse_coerce.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/numeric.h"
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

} // namespace outbox::capture
