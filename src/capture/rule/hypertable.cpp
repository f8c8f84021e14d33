#include "capture/rule/hypertable.hpp"

#include "pg/table_owner.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "commands/trigger.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Without TimescaleDB, any role that can create a schema could create a table of this name.
Oid hypertable_catalog()
{
    const Oid schema = get_namespace_oid("_timescaledb_catalog", true);
    const Oid catalog = OidIsValid(schema) ? get_relname_relid("hypertable", schema) : InvalidOid;
    return OidIsValid(catalog) && superuser_arg(pg::table_owner(catalog)) ? catalog : InvalidOid;
}

// The transaction that wrote the table's entry in TimescaleDB's catalog. Invalid: it has none.
TransactionId registered_by(Oid table)
{
    const Oid oid = hypertable_catalog();
    const char *name = OidIsValid(oid) ? get_rel_name(table) : nullptr;
    if (name == nullptr)
        return InvalidTransactionId;
    std::array<ScanKeyData, 2> keys{};
    ScanKeyInit(&keys.front(), get_attnum(oid, "table_name"), BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum(name));
    ScanKeyInit(&keys.back(), get_attnum(oid, "schema_name"), BTEqualStrategyNumber, F_NAMEEQ,
                CStringGetDatum(get_namespace_name(get_rel_namespace(table))));
    Relation catalog = table_open(oid, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, nullptr, keys.size(), keys.data());
    HeapTuple entry = systable_getnext(scan);
    const TransactionId writer = entry != nullptr ? HeapTupleHeaderGetXmin(entry->t_data) : InvalidTransactionId;
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    return writer;
}

// InvalidOid: it has none.
Oid first_parent(Oid table)
{
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_inherits_inhrelid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(table));
    Relation catalog = table_open(InheritsRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, InheritsRelidSeqnoIndexId, true, nullptr, 1, &key);
    HeapTuple entry = systable_getnext(scan);
    const Oid parent = entry != nullptr ? reinterpret_cast<Form_pg_inherits>(GETSTRUCT(entry))->inhparent : InvalidOid;
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    return parent;
}

} // namespace

bool has_hypertables()
{
    return OidIsValid(hypertable_catalog());
}

bool is_hypertable(Oid table)
{
    return TransactionIdIsValid(registered_by(table));
}

bool is_new_hypertable(Oid table)
{
    return TransactionIdIsCurrentTransactionId(registered_by(table));
}

Oid hypertable_of(Oid table)
{
    const Oid parent = has_hypertables() ? first_parent(table) : InvalidOid;
    return OidIsValid(parent) && is_hypertable(parent) ? parent : InvalidOid;
}

// A rule's SQL runs as the owner of the table that it was written for. Another owner of a chunk could replace the copy.
Oid hypertable_of_trigger(Oid table, const char *trigger)
{
    const Oid hypertable = hypertable_of(table);
    const bool is_copy = OidIsValid(hypertable) && OidIsValid(get_trigger_oid(hypertable, trigger, true)) &&
                         pg::table_owner(hypertable) == pg::table_owner(table);
    return is_copy ? hypertable : InvalidOid;
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_is_hypertable)

Datum outbox_is_hypertable(PG_FUNCTION_ARGS)
{
    PG_RETURN_BOOL(outbox::capture::is_hypertable(PG_GETARG_OID(0)));
}
