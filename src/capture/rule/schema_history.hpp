// Reads outbox.schema_history without SQL, so it needs no privilege and ignores the isolation level. Server regime.
#pragma once

#include "log/catalog.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "catalog/pg_collation.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/jsonb.h"
}

namespace outbox::capture {

// Calls visit(name, version, schema) for each row of the source, "rule" or "emit". A null schema is 0.
// With `name`, it reads only the rows of that name.
template <typename F>
void for_each_version(const char *source, F &&visit, const char *name = nullptr)
{
    const Oid table = pg::table_oid("schema_history");
    Relation rows = OidIsValid(table) ? try_table_open(table, AccessShareLock) : nullptr;
    if (rows == nullptr)
        return;
    std::array<ScanKeyData, 2> keys{};
    int key_count = 0;
    for (const auto &[column, wanted] : {std::pair("source", source), std::pair("name", name)})
        if (wanted != nullptr)
            ScanKeyEntryInitialize(&keys[key_count++], 0, get_attnum(table, column), BTEqualStrategyNumber, InvalidOid,
                                   DEFAULT_COLLATION_OID, F_TEXTEQ, CStringGetTextDatum(wanted));
    const Oid index = pg::table_oid("schema_history_pkey");
    ::Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
    SysScanDesc scan = systable_beginscan(rows, index, OidIsValid(index), snapshot, key_count, keys.data());
    while (HeapTuple tuple = systable_getnext(scan)) {
        const auto value = [&](const char *column) {
            Datum datum = 0;
            return log::column_value(tuple, RelationGetDescr(rows), table, column, &datum) ? datum : 0;
        };
        visit(TextDatumGetCString(value("name")), DatumGetInt32(value("version")), value("schema"));
    }
    systable_endscan(scan);
    UnregisterSnapshot(snapshot);
    table_close(rows, AccessShareLock);
}

struct SchemaVersion {
    int version;   // 0: there is none
    Jsonb *schema; // null: it was unregistered

    text *as_text() const { return version > 0 ? cstring_to_text(psprintf("%d", version)) : nullptr; }
};

inline SchemaVersion newest_version(const char *source, const char *wanted)
{
    SchemaVersion newest{};
    const auto keep_newer = [&](const char *, int version, Datum schema) {
        if (version <= newest.version)
            return;
        if (newest.schema != nullptr)
            pfree(newest.schema);
        newest = {version, schema != 0 ? DatumGetJsonbPCopy(schema) : nullptr};
    };
    for_each_version(source, keep_newer, wanted);
    return newest;
}

} // namespace outbox::capture
