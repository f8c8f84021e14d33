#include "relay/handler/sandbox.hpp"

#include "worker/worker.hpp"

extern "C" {
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_db_role_setting.h"
#include "commands/trigger.h"
#include "mb/pg_wchar.h"
#include "pgstat.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
}

namespace outbox::relay {

namespace {

// The settings of ALTER ROLE ... SET.
void apply_role_settings(Oid role)
{
    Relation settings = table_open(DbRoleSettingRelationId, AccessShareLock);
    for (const Oid database : {InvalidOid, MyDatabaseId})
        ApplySetting(nullptr, database, role, settings, PGC_S_SESSION);
    table_close(settings, AccessShareLock);
}

void log_in(Oid role)
{
    unpin_settings();
    // Policies and SECURITY DEFINER functions may trust session_user.
    SetConfigOption("session_authorization", GetUserNameFromId(role, false), PGC_SUSET, PGC_S_SESSION);
    apply_role_settings(role);
}

} // namespace

pg::Caller enter_sandbox(Oid role)
{
    const pg::Caller worker = pg::enter_user_code({.role = role, .apply_settings = log_in});
    ConstraintsSetStmt all_immediate{.type = T_ConstraintsSetStmt, .constraints = NIL, .deferred = false};
    AfterTriggerSetState(&all_immediate);
    return worker;
}

void leave_sandbox(const pg::Caller &worker)
{
    // This closes open cursors, and runs the rules with "serialize": "commit".
    while (PreCommit_Portals(false))
        CHECK_FOR_INTERRUPTS();
    pg::leave_user_code(worker);
}

void call_with_json(FmgrInfo *function, std::string_view json)
{
    const char *text = pg_any_to_server(pnstrdup(json.data(), json.size()), static_cast<int>(json.size()), PG_UTF8);
    auto *call = static_cast<FunctionCallInfo>(palloc0(SizeForFunctionCallInfo(1)));
    InitFunctionCallInfoData(*call, function, 1, InvalidOid, nullptr, nullptr);
    call->args[0].value = DirectFunctionCall1(jsonb_in, CStringGetDatum(text));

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
