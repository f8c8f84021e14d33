#include "capture/guard/trigger_guard.hpp"

#include "capture/guard/citus_guard.hpp"
#include "capture/guard/safe_defaults.hpp"
#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/own_commands.hpp"
#include "capture/catalog/rule_names.hpp"
#include "capture/advice/trigger_advice.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/target.hpp"
#include "capture/watch/vacated_names.hpp"
#include "log/log_owner.hpp"
#include "pg/compat.hpp"
#include "pg/pending_update.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "parser/parse_func.h"
}

namespace outbox::capture {

namespace {

// Null if the trigger has another function, or is the copy on a partition.
const Trigger *find_capture_trigger(Oid oid, Relation table)
{
    const Oid capture = pg::function_oid("capture");
    const TriggerDesc *triggers = CopyTriggerDesc(table->trigdesc);
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (const Trigger &made = triggers->triggers[i]; made.tgoid == oid && made.tgfoid == capture && !made.tgisclone)
            return &made;
    return nullptr;
}

// SQL of a rule runs as the table's owner, but making a trigger takes no more than the privilege TRIGGER, and the
// server does not keep who made it.
void check_author(const Trigger &trigger, Relation table)
{
    // A rule that cannot be read now may be read later: this raises why.
    if (!pg::compat::owns_table(RelationGetRelid(table), GetUserId()) && parse_trigger_rule(trigger).has_sql())
        ereport(
            ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
            errmsg("only the owner of table \"%s\" can capture it by a rule with SQL", RelationGetRelationName(table)),
            errdetail("The SQL would run with the owner's privileges."),
            errhint("Let the owner create the trigger, or leave the SQL out."));
}

} // namespace

void require_capture_privilege(const CreateTrigStmt &statement)
{
    if (LookupFuncName(statement.funcname, 0, nullptr, true) != pg::function_oid("capture"))
        return;
    pg::require_current_catalog();
    require_capture_privilege();
}

void require_capture_privilege()
{
    if (superuser())
        return;
    const log::CallerIdentity caller = log::become_log_owner();
    const List *grants = reported(
        psprintf("SELECT oid, NULL::text FROM pg_proc, aclexplode(proacl)"
                 " WHERE pronamespace = 'outbox'::regnamespace AND proname IN ('capture', 'track')"
                 "   AND CASE grantee WHEN 0 THEN proname = 'track' ELSE pg_has_role(%u::oid, grantee, 'USAGE') END",
                 caller.user));
    log::become_caller(caller);
    if (grants == NIL)
        aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_FUNCTION, "outbox.capture");
}

void guard_new_trigger(Oid oid)
{
    const FormData_pg_trigger *row = trigger_row(oid);
    if (row == nullptr) // another event trigger has dropped it
        return;
    Relation table = relation_open(row->tgrelid, AccessShareLock);
    const Trigger *trigger = find_capture_trigger(oid, table);
    if (trigger != nullptr && !in_own_command && TRIGGER_FOR_ROW(trigger->tgtype)) {
        store_safe_defaults(row->tgrelid);
        trigger = find_capture_trigger(oid, table);
    }
    check_successor(row->tgrelid);
    if (trigger != nullptr) {
        check_author(*trigger, table);
        index_rules_of(row->tgrelid, OtherKeys::keep); // the utility hook does not see the triggers of a hypertable
    }
    guard_citus_triggers(RelationGetRelid(table));
    if (trigger != nullptr)
        advise_on_trigger(*trigger, table);
    relation_close(table, AccessShareLock);
}

void guard_new_triggers()
{
    List *created = reported("SELECT objid, NULL::text FROM pg_catalog.pg_event_trigger_ddl_commands()"
                             " WHERE classid = 'pg_catalog.pg_trigger'::regclass");
    ListCell *cell = nullptr;
    foreach (cell, created)
        guard_new_trigger(static_cast<Reported *>(lfirst(cell))->object);
}

} // namespace outbox::capture
