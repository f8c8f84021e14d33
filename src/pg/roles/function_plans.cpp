#include "pg/roles/function_plans.hpp"

#include "pg/array.hpp"
#include "pg/compat.hpp"
#include "pg/roles/own_rows.hpp"
#include "pg/roles/policies.hpp"

extern "C" {
#include "access/relation.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "lib/ilist.h"
#include "tcop/tcopprot.h"
#include "utils/rel.h"
}

namespace outbox::pg {

namespace {

// What decides which policies a plan has.
struct Viewer {
    Oid role;
    bool is_exempt;

    static Viewer current() { return {GetUserId(), exempt_role() == GetUserId()}; }
    bool operator==(const Viewer &) const = default;
};

// The latest plan for another viewer. The locks on the tables of its policies end if its subtransaction is rolled back.
struct Substitute {
    MemoryContext memory;
    PlannedStmt *plan;
    Viewer viewer;
    SubTransactionId subtransaction;
};

struct Table {
    Oid oid;
    TupleDesc columns; // when the query was parsed
};

// Lives in the memory context of the function's call site.
struct FunctionPlan {
    dlist_node link; // first, so that its address is that of the whole
    MemoryContextCallback at_end;
    const PlannedStmt *original;
    Viewer viewer;
    bool made_in_user_code;
    Query *query; // rewritten, but without policies
    Vector<Table> tables;
    int options;
    Substitute substitute;
};

dlist_head watched = DLIST_STATIC_INIT(watched);
ExecutorStart_hook_type previous_hook;

// The planner may inline such a function, and its body may have policies.
bool selects_from_user_function(Node *node, void *context)
{
    if (node == nullptr)
        return false;
    if (IsA(node, RangeTblFunction)) {
        const Node *call = castNode(RangeTblFunction, node)->funcexpr;
        if (IsA(call, FuncExpr) && reinterpret_cast<const FuncExpr *>(call)->funcid >= FirstNormalObjectId)
            return true;
    }
    return compat::walk_tree(node, selects_from_user_function, context);
}

bool collect_tables(Node *node, void *tables)
{
    if (node == nullptr)
        return false;
    ListCell *cell = nullptr;
    foreach (cell, IsA(node, Query) ? castNode(Query, node)->rtable : NIL)
        if (const auto *entry = lfirst_node(RangeTblEntry, cell); entry->rtekind == RTE_RELATION) {
            Relation table = relation_open(entry->relid, AccessShareLock);
            static_cast<Vector<Table> *>(tables)->push_back(
                {entry->relid, CreateTupleDescCopy(RelationGetDescr(table))});
            relation_close(table, NoLock);
        }
    return compat::walk_tree(node, collect_tables, tables);
}

bool has_same_columns(const Table &table)
{
    Relation relation = try_relation_open(table.oid, AccessShareLock);
    if (relation == nullptr)
        return false;
    TupleDesc now = RelationGetDescr(relation);
    bool is_same = now->natts >= table.columns->natts;
    for (int i = 0; is_same && i < table.columns->natts; i++)
        is_same = TupleDescAttr(now, i)->atttypid == TupleDescAttr(table.columns, i)->atttypid;
    relation_close(relation, NoLock);
    return is_same;
}

// The transaction itself may have altered a table since. The executor checks the types of an old plan, but the planner
// trusts those of its query, and would apply an operator to the statistics of another type.
void require_same_columns(const FunctionPlan &function)
{
    if (!std::ranges::all_of(function.tables, has_same_columns))
        ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH),
                errmsg("a table has changed since this transaction first called the SQL function"),
                errhint("Alter the table before the function's first call, or in a transaction of its own."));
}

// A call site runs one statement at a time, so the previous substitute is no longer in use.
PlannedStmt *substitute_for(FunctionPlan *function, const char *text)
{
    Substitute &substitute = function->substitute;
    if (substitute.plan != nullptr && substitute.viewer == Viewer::current() &&
        SubTransactionIsActive(substitute.subtransaction))
        return substitute.plan;
    substitute.plan = nullptr;
    require_same_columns(*function);
    if (substitute.memory == nullptr)
        substitute.memory =
            AllocSetContextCreate(GetMemoryChunkContext(function), "outbox function plan", ALLOCSET_DEFAULT_SIZES);
    MemoryContextReset(substitute.memory);
    MemoryContext caller = MemoryContextSwitchTo(substitute.memory);
    auto *query = static_cast<Query *>(copyObjectImpl(function->query));
    add_all_policies(query);
    substitute.plan = compat::plan_query(query, text, function->options);
    MemoryContextSwitchTo(caller);
    substitute.viewer = Viewer::current();
    substitute.subtransaction = GetCurrentSubTransactionId();
    return substitute.plan;
}

FunctionPlan *find_watched(const PlannedStmt *plan)
{
    if (!plan->dependsOnRole)
        return nullptr;
    for (dlist_node *link = watched.head.next; link != &watched.head; link = link->next)
        if (auto *function = reinterpret_cast<FunctionPlan *>(link); function->original == plan)
            return function;
    return nullptr;
}

// Where only the application has changed its role, the server's own behavior stays.
void start_executor(QueryDesc *execution, int flags)
{
    FunctionPlan *function = find_watched(execution->plannedstmt);
    if (function != nullptr && function->viewer != Viewer::current() && (function->made_in_user_code || in_user_code()))
        execution->plannedstmt = substitute_for(function, execution->sourceText);
    (previous_hook != nullptr ? previous_hook : standard_ExecutorStart)(execution, flags);
}

} // namespace

void install_executor_hook()
{
    if constexpr (compat::sql_functions_keep_plans)
        previous_hook = std::exchange(ExecutorStart_hook, start_executor);
}

// The name of the memory context is all that tells such a query from one of the plan cache.
Query *copy_function_query(Query *query)
{
    if (!compat::sql_functions_keep_plans || strcmp(CurrentMemoryContext->name, "SQL function") != 0)
        return nullptr;
    const bool may_depend =
        query->hasRowSecurity || selects_from_user_function(reinterpret_cast<Node *>(query), nullptr);
    return may_depend ? static_cast<Query *>(copyObjectImpl(query)) : nullptr;
}

void watch_function_plan(PlannedStmt *plan, Query *copy, int options)
{
    if (!copy->hasRowSecurity && !plan->dependsOnRole)
        return;
    plan->dependsOnRole = true;
    remove_all_policies(copy);
    auto *function = new (palloc(sizeof(FunctionPlan))) FunctionPlan{.original = plan,
                                                                     .viewer = Viewer::current(),
                                                                     .made_in_user_code = in_user_code(),
                                                                     .query = copy,
                                                                     .options = options};
    function->at_end = {.func = [](void *link) { dlist_delete(static_cast<dlist_node *>(link)); },
                        .arg = &function->link};
    (void)collect_tables(reinterpret_cast<Node *>(copy), &function->tables);
    dlist_push_head(&watched, &function->link);
    MemoryContextRegisterResetCallback(CurrentMemoryContext, &function->at_end);
}

} // namespace outbox::pg
