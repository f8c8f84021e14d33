#include "capture/catalog/ddl_report.hpp"

extern "C" {
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "executor/spi.h"
#include "utils/fmgroids.h"
}

namespace outbox::capture {

List *reported(const char *query)
{
    MemoryContext caller = CurrentMemoryContext;
    List *objects = NIL;
    SPI_connect();
    if (SPI_execute(query, true, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not run: %s", query);
    MemoryContextSwitchTo(caller);
    for (std::uint64_t row = 0; row < SPI_processed; row++) {
        HeapTuple tuple = SPI_tuptable->vals[row];
        bool null = false;
        auto *object = static_cast<Reported *>(palloc(sizeof(Reported)));
        object->object = DatumGetObjectId(SPI_getbinval(tuple, SPI_tuptable->tupdesc, 1, &null));
        object->name = SPI_getvalue(tuple, SPI_tuptable->tupdesc, 2);
        object->schema = SPI_getvalue(tuple, SPI_tuptable->tupdesc, 3);
        objects = lappend(objects, object);
    }
    SPI_finish();
    return objects;
}

List *reported_tables()
{
    List *tables = NIL;
    ListCell *cell = nullptr;
    foreach (cell, reported("SELECT objid, NULL::text FROM pg_catalog.pg_event_trigger_ddl_commands()"
                            " WHERE object_type IN ('table', 'foreign table')"))
        tables = list_append_unique_oid(tables, static_cast<Reported *>(lfirst(cell))->object);
    return tables;
}

bool has_subcommand(Node *command, AlterTableType type)
{
    ListCell *cell = nullptr;
    foreach (cell, IsA(command, AlterTableStmt) ? castNode(AlterTableStmt, command)->cmds : NIL)
        if (lfirst_node(AlterTableCmd, cell)->subtype == type)
            return true;
    return false;
}

List *scan_catalog(Oid catalog, AttrNumber column, Oid value, Oid (*oid_of)(HeapTuple), Oid index)
{
    List *oids = NIL;
    ScanKeyData key;
    ScanKeyInit(&key, column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(value));
    Relation rows = table_open(catalog, AccessShareLock);
    SysScanDesc scan = systable_beginscan(rows, index, OidIsValid(index), nullptr, 1, &key);
    while (HeapTuple tuple = systable_getnext(scan))
        oids = list_append_unique_oid(oids, oid_of(tuple));
    systable_endscan(scan);
    table_close(rows, AccessShareLock);
    return oids;
}

List *parents_of(Oid child)
{
    return scan_catalog(
        InheritsRelationId, Anum_pg_inherits_inhrelid, child,
        [](HeapTuple row) { return reinterpret_cast<Form_pg_inherits>(GETSTRUCT(row))->inhparent; },
        InheritsRelidSeqnoIndexId);
}

List *dependents_of(Oid object_catalog, Oid object, Oid wanted_catalog)
{
    std::array<ScanKeyData, 2> keys{};
    ScanKeyInit(&keys.front(), Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
                ObjectIdGetDatum(object_catalog));
    ScanKeyInit(&keys.back(), Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object));
    Relation catalog = table_open(DependRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, DependReferenceIndexId, true, nullptr, keys.size(), keys.data());
    List *oids = NIL;
    while (HeapTuple row = systable_getnext(scan))
        if (const auto *dependency = reinterpret_cast<Form_pg_depend>(GETSTRUCT(row));
            dependency->classid == wanted_catalog)
            oids = list_append_unique_oid(oids, dependency->objid);
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    return oids;
}

} // namespace outbox::capture
