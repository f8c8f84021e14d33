#include "capture/rule/citus.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_namespace.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
}

namespace outbox::capture {

namespace {

// A row of one of Citus's catalogs. Only a superuser can create a table in their schema.
class CitusRow {
  public:
    // The row of this table, or else the first.
    explicit CitusRow(const char *catalog, Oid table = InvalidOid)
        : catalog_(get_relname_relid(catalog, PG_CATALOG_NAMESPACE))
    {
        if (!OidIsValid(catalog_))
            return;
        ScanKeyData key{};
        if (OidIsValid(table))
            ScanKeyInit(&key, get_attnum(catalog_, "logicalrelid"), BTEqualStrategyNumber, F_OIDEQ,
                        ObjectIdGetDatum(table));
        const Oid index = OidIsValid(table)
                              ? get_relname_relid("pg_dist_partition_logical_relid_index", PG_CATALOG_NAMESPACE)
                              : InvalidOid;
        Relation relation = table_open(catalog_, AccessShareLock);
        SysScanDesc scan =
            systable_beginscan(relation, index, OidIsValid(index), nullptr, OidIsValid(table) ? 1 : 0, &key);
        tuple_ = heap_copytuple(systable_getnext(scan));
        columns_ = CreateTupleDescCopyConstr(RelationGetDescr(relation));
        systable_endscan(scan);
        table_close(relation, AccessShareLock);
    }

    bool exists() const { return tuple_ != nullptr; }
    Datum operator[](const char *column) const
    {
        bool is_null = false;
        return heap_getattr(tuple_, get_attnum(catalog_, column), columns_, &is_null);
    }

  private:
    Oid catalog_;
    HeapTuple tuple_ = nullptr;
    TupleDesc columns_ = nullptr;
};

// An underscore and digits at the end of the name; empty: there are none.
std::string_view shard_suffix(std::string_view name)
{
    const std::size_t last = name.find_last_not_of("0123456789");
    return last != std::string_view::npos && name[last] == '_' && last + 1 < name.size() ? name.substr(last) : "";
}

} // namespace

bool has_citus()
{
    return OidIsValid(get_relname_relid("pg_dist_partition", PG_CATALOG_NAMESPACE));
}

bool is_citus_worker()
{
    const CitusRow node("pg_dist_local_group");
    return node.exists() && DatumGetInt32(node["groupid"]) != 0;
}

// The letters are those of Citus's pg_dist_partition.h.
CitusKind citus_kind(Oid table)
{
    constexpr char by_hash = 'h';
    constexpr char without_column = 'n';
    constexpr char single_copy = 's';
    if (!OidIsValid(table))
        return CitusKind::none;
    const CitusRow row("pg_dist_partition", table);
    if (!row.exists())
        return CitusKind::none;
    const char method = DatumGetChar(row["partmethod"]);
    if (method != by_hash && method != without_column)
        return CitusKind::other;
    if (DatumGetChar(row["repmodel"]) != single_copy)
        return CitusKind::replicated;
    return method == without_column && DatumGetInt32(row["colocationid"]) == 0 ? CitusKind::local
                                                                               : CitusKind::distributed;
}

bool is_name_on_shard(std::string_view name, std::string_view original)
{
    return name.size() > original.size() && name.starts_with(original) &&
           name.substr(original.size()) == shard_suffix(name);
}

bool is_shard_trigger(Oid table, const char *trigger)
{
    const std::string_view suffix = shard_suffix(trigger);
    const char *name = !suffix.empty() && has_citus() ? get_rel_name(table) : nullptr;
    return name != nullptr && shard_suffix(name) == suffix;
}

Oid table_of_shard(Oid shard)
{
    const std::string_view name = get_rel_name(shard);
    return get_relname_relid(pnstrdup(name.data(), name.size() - shard_suffix(name).size()), get_rel_namespace(shard));
}

} // namespace outbox::capture
