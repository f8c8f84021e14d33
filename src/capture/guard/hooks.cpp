#include "capture/guard/hooks.hpp"

#include "capture/advice/mirror_advice.hpp"
#include "capture/catalog/rule_names.hpp"
#include "capture/event/key_wait.hpp"
#include "capture/guard/citus_guard.hpp"
#include "capture/guard/contract_baseline.hpp"
#include "capture/guard/entity_locks.hpp"
#include "capture/guard/hypertable_guard.hpp"
#include "capture/guard/meaning_guard.hpp"
#include "capture/guard/trigger_guard.hpp"
#include "capture/guard/unseen_changes.hpp"
#include "capture/queue/commit_queue.hpp"
#include "pg/before_commit.hpp"
#include "pg/pending_update.hpp"
#include "pg/tables/lookup.hpp"

extern "C" {
#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "catalog/pg_trigger.h"
#include "tcop/utility.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

object_access_hook_type previous_object_hook;

void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
    if (previous_object_hook != nullptr)
        previous_object_hook(access, catalog, object, part, argument);
    if (access == OAT_FUNCTION_EXECUTE) {
        if (object >= FirstNormalObjectId)
            pg::check_function_call(object);
    } else if (access == OAT_POST_CREATE && catalog == TriggerRelationId) {
        if (static_cast<const ObjectAccessPostCreate *>(argument)->is_internal)
            guard_citus_distribution(object);
        else
            guard_timescale_trigger(object);
    } else if (access == OAT_DROP && catalog == RelationRelationId && part == 0) {
        guard_dropped_chunk(object);
        note_drop(object);
    } else if (access == OAT_TRUNCATE) {
        note_truncation(object);
    }
}

ProcessUtility_hook_type previous_hook;

// True if the list names a permanent relation. Its items are RangeVars or qualified names.
bool any_permanent(List *relations)
{
    ListCell *cell = nullptr;
    foreach (cell, relations) {
        const Oid relation = pg::named_relation(lfirst(cell));
        if (OidIsValid(relation) && !isTempNamespace(get_rel_namespace(relation)))
            return true;
    }
    return false;
}

// Whether the statement could invalidate queued rows, their TOAST pointers or a rule's queries. An early flush can
// deadlock, so the DDL of ordinary transactions, such as a staging table, is exempt.
bool needs_flush(Node *statement, ProcessUtilityContext context)
{
    if (context == PROCESS_UTILITY_SUBCOMMAND)
        return false;
    switch (nodeTag(statement)) {
    case T_CommentStmt:
    case T_CreateSeqStmt:
    case T_CreateStmt:
    case T_CreateTableAsStmt:
    case T_IndexStmt:
    case T_RefreshMatViewStmt:
    case T_ExecuteStmt: // these two are DDL only with CREATE TABLE AS
    case T_ExplainStmt:
        return false;
    case T_AlterTableStmt:
        return any_permanent(lappend(NIL, castNode(AlterTableStmt, statement)->relation));
    case T_DropStmt:
        return castNode(DropStmt, statement)->removeType != OBJECT_TABLE ||
               any_permanent(castNode(DropStmt, statement)->objects);
    case T_TruncateStmt:
        return any_permanent(castNode(TruncateStmt, statement)->relations);
    default:
        return GetCommandLogLevel(statement) == LOGSTMT_DDL;
    }
}

void on_utility(PlannedStmt *planned, const char *text, bool read_only_tree, ProcessUtilityContext context,
                ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                QueryCompletion *completion)
{
    lock_entities(planned->utilityStmt, context);
    const bool endangers_queue = needs_flush(planned->utilityStmt, context);
    if (endangers_queue && has_pending_events())
        (void)flush_pending_events();
    const bool closes_all = IsA(planned->utilityStmt, ClosePortalStmt) &&
                            castNode(ClosePortalStmt, planned->utilityStmt)->portalname == nullptr;
    if (closes_all) {
        flush_unless_flushing();
        pg::hold_commit_tasks(true);
    }
    if (context != PROCESS_UTILITY_SUBCOMMAND) {
        record_baselines_before(planned->utilityStmt);
        record_meanings(planned->utilityStmt);
        warn_of_stale_mirrors(planned->utilityStmt);
    }
    if (IsA(planned->utilityStmt, CreateTrigStmt))
        require_capture_privilege(*castNode(CreateTrigStmt, planned->utilityStmt));
    if (IsA(planned->utilityStmt, TransactionStmt) &&
        castNode(TransactionStmt, planned->utilityStmt)->kind == TRANS_STMT_PREPARE)
        note_prepare();
    // Other statements, such as ROLLBACK, may free their own parse tree.
    const volatile bool may_change_rule =
        IsA(planned->utilityStmt, CreateTrigStmt) || IsA(planned->utilityStmt, CommentStmt);
    const bool outer = writes_immediately;
    writes_immediately = outer || endangers_queue;
    auto run = [&] {
        (previous_hook != nullptr ? previous_hook : standard_ProcessUtility)(
            planned, text, read_only_tree, context, parameters, environment, receiver, completion);
    };
    PG_TRY();
    {
        run_and_report_unseen_changes(
            planned->utilityStmt, [](void *body) { (*static_cast<decltype(run) *>(body))(); }, &run);
    }
    PG_FINALLY();
    {
        writes_immediately = outer;
        if (closes_all)
            pg::hold_commit_tasks(false);
    }
    PG_END_TRY();
    if (may_change_rule)
        index_rules_after(planned->utilityStmt);
}

} // namespace

void install_object_hook()
{
    previous_object_hook = std::exchange(object_access_hook, on_object_access);
}

void install_ddl_hook()
{
    previous_hook = std::exchange(ProcessUtility_hook, on_utility);
}

} // namespace outbox::capture
