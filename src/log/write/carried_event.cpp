// outbox.append_carried(): writes an event that came with a dump to the log (server regime).
#include "log/write/append.hpp"
#include "log/write/clock.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "executor/executor.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_append_carried)

Datum outbox_append_carried(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    HeapTupleHeader row = PG_GETARG_HEAPTUPLEHEADER(0);
    bool is_null = false;
    const auto optional = [&](const char *column) {
        const Datum value = GetAttributeByName(row, column, &is_null);
        return is_null ? nullptr : PG_DETOAST_DATUM(value);
    };
    const auto required = [&](const char *column) {
        const Datum value = GetAttributeByName(row, column, &is_null);
        if (is_null)
            ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("a carried event must have %s", column));
        return value;
    };
    const log::NewEvent event{.id = {DatumGetInt64(required("id"))},
                              .event_id = DatumGetUUIDP(required("event_id")),
                              .event_type = DatumGetTextP(required("event_type")),
                              .entity_type = optional("entity_type"),
                              .entity_id = optional("entity_id"),
                              .ordering_key = optional("ordering_key"),
                              .payload = DatumGetTextP(required("payload")),
                              .workspace_id = optional("workspace_id"),
                              .project_id = optional("project_id"),
                              .initiator_id = optional("initiator_id"),
                              .initiator_type = optional("initiator_type"),
                              .schema_version = optional("schema_version"),
                              .headers = reinterpret_cast<Jsonb *>(optional("headers")),
                              .created_at = DatumGetTimestampTz(required("created_at")),
                              .is_carried = true};
    // The original's clock may have been ahead of ours, and later events must sort after this one.
    log::raise_clock(event.id);
    PG_RETURN_INT64(log::append(event).value);
}
