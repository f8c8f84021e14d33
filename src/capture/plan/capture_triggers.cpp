#include "capture/plan/capture_triggers.hpp"

#include "capture/lists/list_table.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "pg/extension.hpp"
#include "pg/table_owner.hpp"

extern "C" {
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "rewrite/rewriteManip.h"
}

namespace outbox::capture {

List *capture_triggers(Relation table, int operations)
{
    const Oid capture = pg::function_oid("capture");
    // A copy: the relation cache's own may go when others are opened.
    const TriggerDesc *triggers = CopyTriggerDesc(table->trigdesc);
    List *found = NIL;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (Trigger *trigger = &triggers->triggers[i]; trigger->tgfoid == capture && TRIGGER_FOR_ROW(trigger->tgtype) &&
                                                       (operations == 0 || (trigger->tgtype & operations) != 0))
            found = lappend(found, trigger);
    return found;
}

List *describing_triggers(Relation table)
{
    List *triggers = capture_triggers(table, TRIGGER_TYPE_INSERT);
    if (triggers == NIL)
        triggers = list_truncate(capture_triggers(table), 1);
    if (triggers == NIL)
        ereport(
            ERROR, errcode(ERRCODE_UNDEFINED_OBJECT),
            errmsg("table \"%s\" is not tracked", RelationGetRelationName(table)),
            errhint("%s", hint_for_untracked(
                              table, "Track it with outbox.track(); the view outbox.rules lists the tracked tables.")));
    return triggers;
}

const Trigger &main_trigger(Relation table)
{
    return *static_cast<Trigger *>(linitial(describing_triggers(table)));
}

Oid owner_of_rule(const Trigger &trigger, Relation table)
{
    return pg::table_owner(table_of_rule(trigger, table));
}

bool when_needs_old_row(const Trigger &trigger)
{
    return trigger.tgqual != nullptr &&
           rangeTableEntry_used(static_cast<Node *>(stringToNode(trigger.tgqual)), PRS2_OLD_VARNO, 0);
}

WhenClause::WhenClause(const Trigger &trigger, Relation table)
    : table_(table), text_(trigger.tgqual), needs_old_row_(when_needs_old_row(trigger))
{
}

bool WhenClause::passes(const RowVersions &rows)
{
    if (text_ == nullptr || (rows.before == nullptr && needs_old_row_))
        return true;
    if (state_ == nullptr) {
        MemoryContext caller = MemoryContextSwitchTo(memory_);
        auto *when = static_cast<Node *>(stringToNode(text_));
        when = pg::expand_virtual(pg::expand_virtual(when, table_, PRS2_OLD_VARNO), table_, PRS2_NEW_VARNO);
        ChangeVarNodes(when, PRS2_OLD_VARNO, INNER_VAR, 0);
        ChangeVarNodes(when, PRS2_NEW_VARNO, OUTER_VAR, 0);
        state_ = CreateExecutorState();
        clause_ = ExecPrepareQual(make_ands_implicit(reinterpret_cast<Expr *>(when)), state_);
        MemoryContextSwitchTo(caller);
    }
    ExprContext *context = GetPerTupleExprContext(state_);
    context->ecxt_innertuple = rows.before;
    context->ecxt_outertuple = rows.after;
    return ExecQualAndReset(clause_, context);
}

void WhenClause::end()
{
    if (state_ != nullptr)
        FreeExecutorState(std::exchange(state_, nullptr));
}

bool passes_when(const Trigger &trigger, Relation table, const RowVersions &rows)
{
    WhenClause when(trigger, table);
    const bool passes = when.passes(rows);
    when.end();
    return passes;
}

} // namespace outbox::capture
