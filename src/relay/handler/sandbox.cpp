#include "relay/handler/sandbox.hpp"

#include "log/causation.hpp"
#include "relay/handler/jsonb_parser.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

#include <span>

extern "C" {
#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_type.h"
#include "commands/sequence.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "mb/pg_wchar.h"
#include "pgstat.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
}

namespace outbox::relay {

namespace {

// Each is a text, name=value.
std::span<const Datum> settings_of(Relation catalog, Oid database, Oid role)
{
    std::array<ScanKeyData, 2> keys{};
    ScanKeyInit(&keys.front(), Anum_pg_db_role_setting_setdatabase, BTEqualStrategyNumber, F_OIDEQ,
                ObjectIdGetDatum(database));
    ScanKeyInit(&keys.back(), Anum_pg_db_role_setting_setrole, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(role));
    SysScanDesc scan =
        systable_beginscan(catalog, DbRoleSettingDatidRolidIndexId, true, nullptr, keys.size(), keys.data());
    Datum *settings = nullptr;
    int count = 0;
    if (HeapTuple row = systable_getnext(scan)) {
        bool is_null = false;
        const Datum array = heap_getattr(row, Anum_pg_db_role_setting_setconfig, RelationGetDescr(catalog), &is_null);
        if (!is_null)
            deconstruct_array(DatumGetArrayTypePCopy(array), TEXTOID, -1, false, TYPALIGN_INT, &settings, nullptr,
                              &count);
    }
    systable_endscan(scan);
    return {settings, static_cast<std::size_t>(count)};
}

// A login ignores these in ALTER ROLE ... SET, or its first transaction resets them. And a handler runs as the role
// that its options name.
bool is_ignored(const char *setting)
{
    return std::ranges::any_of(std::array{"session_authorization", "role", "transaction_read_only",
                                          "transaction_isolation", "transaction_deferrable"},
                               [&](const char *ignored) { return pg_strcasecmp(setting, ignored) == 0; });
}

// As at login, an invalid setting is skipped. Only the first transaction of the worker warns of it.
void apply_role_settings(Oid role)
{
    const int level = pg::entry([] { return worker::notes::add("warned of role settings"); }) ? WARNING : DEBUG1;
    Relation catalog = table_open(DbRoleSettingRelationId, AccessShareLock);
    for (const Oid database : {InvalidOid, MyDatabaseId})
        for (const Datum setting : settings_of(catalog, database, role)) {
            char *value = TextDatumGetCString(setting);
            if (const char *name = strsep(&value, "="); value != nullptr && !is_ignored(name))
                (void)set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET, true, level, false);
        }
    table_close(catalog, AccessShareLock);
}

void check_constraints_immediately()
{
    ConstraintsSetStmt all_immediate{.type = T_ConstraintsSetStmt, .constraints = NIL, .deferred = false};
    AfterTriggerSetState(&all_immediate);
}

// CLOSE ALL would also run the rules with "serialize": "commit", which wait in a portal that this view does not show.
void close_cursors()
{
    PushActiveSnapshot(GetTransactionSnapshot());
    SPI_connect();
    if (SPI_execute("SELECT name FROM pg_catalog.pg_cursor()", false, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not list the open cursors");
    SPITupleTable *names = SPI_tuptable;
    for (HeapTuple name : std::span(names->vals, SPI_processed))
        if (Portal cursor = GetPortalByName(SPI_getvalue(name, names->tupdesc, 1)))
            PortalDrop(cursor, false);
    SPI_finish();
    PopActiveSnapshot();
}

void log_in(Oid role)
{
    unpin_settings();
    // Policies and SECURITY DEFINER functions may trust session_user.
    SetConfigOption("session_authorization", GetUserNameFromId(role, false), PGC_SUSET, PGC_S_SESSION);
    apply_role_settings(role);
}

} // namespace

Cancellable::Cancellable()
{
    end_statements_on_stop(true);
}

Cancellable::~Cancellable()
{
    end_statements_on_stop(false);
    pg::end_user_code_timeout();
    log::current_depth = 0;
}

pg::Caller enter_sandbox(Oid role, int timeout)
{
    const pg::Caller worker = pg::enter_user_code({.role = role, .apply_settings = log_in, .timeout = timeout});
    check_constraints_immediately();
    return worker;
}

void reset_session()
{
    if (const auto end_call = std::exchange(log::at_end_of_call, nullptr))
        end_call();
    if (!ThereAreNoReadyPortals())
        close_cursors();
    release_advisory_locks();
    ResetSequenceCaches();
    check_constraints_immediately();
}

void leave_sandbox(const pg::Caller &worker)
{
    // This runs the rules with "serialize": "commit".
    while (PreCommit_Portals(false))
        CHECK_FOR_INTERRUPTS();
    pg::leave_user_code(worker);
}

Datum jsonb_datum(std::string_view json)
{
    log::event_fault = log::EventFault::conversion;
    const char *text = pg_any_to_server(pnstrdup(json.data(), json.size()), static_cast<int>(json.size()), PG_UTF8);
    const Datum result = parse_jsonb(text);
    log::event_fault = log::EventFault::none;
    return result;
}

void call_with_json(FmgrInfo *function, std::string_view json)
{
    auto *call = static_cast<FunctionCallInfo>(palloc0(SizeForFunctionCallInfo(1)));
    InitFunctionCallInfoData(*call, function, 1, InvalidOid, nullptr, nullptr);
    call->args[0].value = jsonb_datum(json);

    const int nest_level = NewGUCNestLevel();
    CommandCounterIncrement();
    PushActiveSnapshot(GetTransactionSnapshot());
    PgStat_FunctionCallUsage usage;
    pgstat_init_function_usage(call, &usage);
    (void)FunctionCallInvoke(call);
    pgstat_end_function_usage(&usage, true);
    PopActiveSnapshot();
    AtEOXact_GUC(false, nest_level);
}

} // namespace outbox::relay
