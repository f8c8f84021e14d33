#include "pg/pending_update.hpp"

#include "pg/extension.hpp"
#include "pg/with_value.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_proc.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"
}

namespace outbox::pg {

namespace {

constexpr const char *library_version = "2.0";

constexpr std::array<std::string_view, 12> served_before_update{
    // The application's writes.
    "capture_off", "emit", "flush", "schedule", "unschedule",
    // What the event of a TRUNCATE needs.
    "is_hypertable", "is_partial_truncation", "passes_webhook_filter", "rule_of",
    // These ask is_update_pending() themselves, because probes and consumers must go on.
    "ack_events", "health", "receive"};

// pg_extension has no catalog cache. But every script defines functions, so their invalidation also covers the version.
bool is_version_known = false;
bool has_other_version = false;

// Null without the extension.
const char *installed_version()
{
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum("outbox_relay"));
    Relation catalog = table_open(ExtensionRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, ExtensionNameIndexId, true, nullptr, 1, &key);
    const char *version = nullptr;
    bool is_null = false;
    if (HeapTuple row = systable_getnext(scan))
        version =
            TextDatumGetCString(heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(catalog), &is_null));
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    return version;
}

bool is_other_version(const char *version)
{
    return version != nullptr && strcmp(version, library_version) != 0;
}

const char *mismatch_of(const char *version)
{
    return psprintf("extension outbox_relay has version %s in this database, but the server has loaded version %s",
                    version, library_version);
}

const char *remedy_for(const char *version)
{
    return strverscmp(version, library_version) < 0
               ? "Run ALTER EXTENSION outbox_relay UPDATE as a superuser."
               : psprintf("Install version %s, and restart the server. There is no downgrade.", version);
}

void refuse_other_version()
{
    if (const char *version = installed_version(); is_other_version(version))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("%s", mismatch_of(version)),
                errdetail("Until they agree, events are captured but not delivered, and rules cannot change."),
                errhint("%s", remedy_for(version)));
}

} // namespace

bool runs_own_script()
{
    return creating_extension && CurrentExtensionObject == extension_oid();
}

bool is_update_pending()
{
    static bool is_registered = false;
    static std::uint64_t invalidations = 0;
    if (!std::exchange(is_registered, true))
        CacheRegisterSyscacheCallback(
            PROCOID,
            [](Datum, auto, uint32) {
                is_version_known = false;
                invalidations++;
            },
            0);
    if (!is_version_known) {
        const std::uint64_t before = invalidations;
        has_other_version = is_other_version(installed_version());
        is_version_known = invalidations == before;
    }
    return has_other_version && !runs_own_script();
}

const char *describe_pending_update()
{
    const char *version = installed_version();
    return version != nullptr ? psprintf("%s: nothing is delivered. %s", mismatch_of(version), remedy_for(version))
                              : "extension outbox_relay was dropped";
}

void require_current_catalog()
{
    if (is_update_pending())
        refuse_other_version();
}

void check_function_call(Oid function)
{
    if (!is_update_pending())
        return;
    const Oid extension = getExtensionOfObject(ProcedureRelationId, function);
    if (OidIsValid(extension) && extension == extension_oid() &&
        std::ranges::count(served_before_update, get_func_name(function)) == 0)
        refuse_other_version();
}

} // namespace outbox::pg

OUTBOX_SQL_FUNCTION(outbox_check_preload)
OUTBOX_SQL_FUNCTION(outbox_execute_outside_script)

// Each script starts with this call. pg_extension already has the script's version then.
Datum outbox_check_preload(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    outbox::pg::refuse_other_version();
    PG_RETURN_VOID();
}

// PostgreSQL takes the privileges that a script grants for the extension's own, and pg_dump then leaves them out. This
// function exists only during an update, which grants with it on behalf of the administrator.
Datum outbox_execute_outside_script(PG_FUNCTION_ARGS)
{
    const char *statement = text_to_cstring(PG_GETARG_TEXT_PP(0));
    outbox::pg::with_value(&creating_extension, false, [&] {
        SPI_connect();
        if (SPI_execute(statement, false, 0) != SPI_OK_UTILITY)
            elog(ERROR, "could not run: %s", statement);
        SPI_finish();
    });
    PG_RETURN_VOID();
}
