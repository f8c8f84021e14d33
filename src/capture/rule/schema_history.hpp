// Reads outbox.schema_history without SQL, so it needs no privilege and ignores the isolation level. Server regime.
#pragma once

#include "log/catalog.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/jsonb.h"
}

namespace outbox::capture {

// Calls visit(name, version, schema) for each row of the source, "rule" or "emit". A null schema is 0.
template <typename F>
void for_each_version(const char *source, F &&visit)
{
    const Oid table = pg::table_oid("schema_history");
    log::for_each_row(table, [&](HeapTuple tuple, TupleDesc columns) {
        const auto value = [&](const char *column) {
            Datum datum = 0;
            return log::column_value(tuple, columns, table, column, &datum) ? datum : 0;
        };
        if (strcmp(TextDatumGetCString(value("source")), source) == 0)
            visit(TextDatumGetCString(value("name")), DatumGetInt32(value("version")), value("schema"));
    });
}

struct SchemaVersion {
    int version;   // 0: there is none
    Jsonb *schema; // null: it was unregistered

    text *as_text() const { return version > 0 ? cstring_to_text(psprintf("%d", version)) : nullptr; }
};

inline SchemaVersion newest_version(const char *source, const char *wanted)
{
    SchemaVersion newest{};
    for_each_version(source, [&](const char *name, int version, Datum schema) {
        if (version <= newest.version || strcmp(name, wanted) != 0)
            return;
        if (newest.schema != nullptr)
            pfree(newest.schema);
        newest = {version, schema != 0 ? DatumGetJsonbPCopy(schema) : nullptr};
    });
    return newest;
}

} // namespace outbox::capture
