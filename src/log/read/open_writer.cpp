#include "log/read/open_writer.hpp"

#include "log/catalog.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/stratnum.h"
#include "catalog/pg_inherits.h"
#include "utils/fmgroids.h"
#include "utils/xid8.h"
}

namespace outbox::log {

namespace {

// Looks with the eyes of a unique index: rows of open transactions are there, too.
FullTransactionId open_writer_in(Oid slice, EventId id)
{
    FullTransactionId writer = InvalidFullTransactionId;
    SnapshotData dirty;
    InitDirtySnapshot(dirty);
    ScanKeyData key;
    ScanKeyInit(&key, get_attnum(slice, "id"), BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(id.value));
    const Oid index = pg::table_oid(psprintf("%s_id", get_rel_name(slice)));

    Relation table = table_open(slice, NoLock);
    SysScanDesc scan = systable_beginscan(table, index, true, &dirty, 1, &key);
    HeapTuple row = systable_getnext(scan);
    Datum xid = 0;
    if (HeapTupleIsValid(row) && TransactionIdIsValid(dirty.xmin) &&
        column_value(row, RelationGetDescr(table), slice, "xid", &xid))
        writer = DatumGetFullTransactionId(xid);
    systable_endscan(scan);
    table_close(table, NoLock);
    return writer;
}

} // namespace

FullTransactionId open_writer(EventId id)
{
    FullTransactionId writer = InvalidFullTransactionId;
    List *slices = find_inheritance_children(pg::table_oid("event"), AccessShareLock);
    ListCell *cell = nullptr;
    foreach (cell, slices)
        if (!FullTransactionIdIsValid(writer))
            writer = open_writer_in(lfirst_oid(cell), id);
    list_free(slices);
    return writer;
}

} // namespace outbox::log
