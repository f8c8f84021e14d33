// What the commit needs to build consecutive events of one rule: the open table, the context of the rule's queries, and
// slots for two versions of a row. Server regime; after an error, the abort releases all of it.
#pragma once

#include "capture/plan/queries.hpp"
#include "capture/rule/rule_context.hpp"

extern "C" {
#include "access/table.h"
#include "executor/tuptable.h"
}

namespace outbox::capture {

struct RuleScope {
    CapturePlan *plan = nullptr; // null: it has not been entered
    Relation table = nullptr;
    TupleTableSlot *before = nullptr;
    TupleTableSlot *after = nullptr;
    pg::Caller caller{};

    // Takes over the open table. The slots are made in `memory`.
    static RuleScope enter(CapturePlan *plan, Relation table, MemoryContext memory)
    {
        RuleScope scope{.plan = plan, .table = table};
        MemoryContext current = MemoryContextSwitchTo(memory);
        scope.before = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
        scope.after = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
        MemoryContextSwitchTo(current);
        if (plan->queries != nullptr)
            scope.caller = enter_rule_context(plan->owner, plan->queries->search_path);
        return scope;
    }

    void leave() const
    {
        if (plan == nullptr)
            return;
        if (plan->queries != nullptr)
            pg::leave_user_code(caller);
        ExecDropSingleTupleTableSlot(before);
        ExecDropSingleTupleTableSlot(after);
        table_close(table, NoLock);
    }
};

} // namespace outbox::capture
