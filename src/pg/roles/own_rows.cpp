#include "pg/roles/own_rows.hpp"

#include "pg/compat.hpp"
#include "pg/roles/function_plans.hpp"
#include "pg/nested_settings.hpp"
#include "pg/roles/policies.hpp"

extern "C" {
#include "access/xact.h"
#include "optimizer/optimizer.h"
#include "optimizer/planner.h"
#include "tcop/tcopprot.h"
#include "utils/inval.h"
#include "utils/rls.h"
#include "utils/syscache.h"
}

namespace outbox::pg {

namespace {

struct Exemption {
    Oid role;
    SubTransactionId subtransaction;
    Exemption *outer;
};

Exemption *innermost;
planner_hook_type previous_planner;
fmgr_hook_type previous_function_hook;

// A function keeps its plans for the session, and both a rule and the application may call it. The plan cache does not
// know about the exemption, so such plans depend on this made-up type, which is invalidated when the exemption changes.
constexpr uint32 exemption_hash = 0x6F757462;
bool has_dependent_plans;

void set_innermost(Exemption *exemption)
{
    const Oid before = exempt_role();
    innermost = exemption;
    if (exempt_role() != before && std::exchange(has_dependent_plans, false))
        CallSyscacheCallbacks(TYPEOID, exemption_hash);
}

void pop_since(SubTransactionId subtransaction)
{
    while (innermost != nullptr && innermost->subtransaction >= subtransaction)
        pop_exempt_role();
}

struct Walk {
    bool exempt;
    bool found;           // policies that the exemption removes, or would remove
    List *function_items; // PlanInvalItems of the functions that were inlined
};

bool is_checked_as_owner(const Query &query, RangeTblEntry *table)
{
    const Oid view_owner = compat::checked_as(query, table);
    return (!OidIsValid(view_owner) || view_owner == GetUserId()) && compat::owns_table(table->relid, GetUserId());
}

bool visit(Node *node, void *context);

// The planner inlines a set-returning SQL function without calling the hook for its body. So that is done here if the
// body has policies to remove.
void inline_if_restricted(RangeTblEntry *call, Walk *walk)
{
    check_stack_depth();
    PlannerInfo *planner = makeNode(PlannerInfo);
    planner->glob = makeNode(PlannerGlobal);
    auto *copy = static_cast<RangeTblEntry *>(copyObjectImpl(call));
    copy->functions = castNode(List, eval_const_expressions(nullptr, reinterpret_cast<Node *>(copy->functions)));
    Query *body = compat::inline_function(planner, copy);
    Walk inner{.exempt = true};
    (void)visit(reinterpret_cast<Node *>(body), &inner);
    if (!inner.found)
        return;
    call->rtekind = RTE_SUBQUERY;
    call->subquery = body;
    call->functions = NIL;
    walk->found = true;
    walk->function_items =
        list_concat(list_concat(walk->function_items, planner->glob->invalItems), inner.function_items);
}

bool visit(Node *node, void *context)
{
    if (node == nullptr)
        return false;
    if (!IsA(node, Query))
        return compat::walk_tree(node, visit, context);
    auto *walk = static_cast<Walk *>(context);
    Query *query = castNode(Query, node);
    for (int i = 0; i < list_length(query->rtable); i++)
        if (auto *entry = list_nth_node(RangeTblEntry, query->rtable, i);
            has_policies(*query, i + 1) && is_checked_as_owner(*query, entry)) {
            walk->found = true;
            if (walk->exempt)
                remove_policies(query, i + 1);
        }
    (void)compat::walk_tree(node, visit, context);
    for (int i = 0; walk->exempt && i < list_length(query->rtable); i++)
        if (auto *entry = list_nth_node(RangeTblEntry, query->rtable, i); entry->rtekind == RTE_FUNCTION)
            inline_if_restricted(entry, walk);
    return false;
}

PlannedStmt *plan_with_exemption(Query *query, const char *text, int options, ParamListInfo parameters, auto... more)
{
    Walk walk{.exempt = exempt_role() == GetUserId()};
    // A client's own prepared statement never runs inside a rule.
    if (walk.exempt || (query->hasRowSecurity && text != debug_query_string))
        (void)visit(reinterpret_cast<Node *>(query), &walk);
    PlannedStmt *planned =
        (previous_planner != nullptr ? previous_planner : standard_planner)(query, text, options, parameters, more...);
    // The second: the planner has inlined a function whose body has policies.
    if (!walk.found && !(planned->dependsOnRole && text != debug_query_string))
        return planned;
    planned->dependsOnRole = true;
    planned->invalItems = list_concat(planned->invalItems, walk.function_items);
    if ((options & always_exempt_plan) == 0) {
        PlanInvalItem *item = makeNode(PlanInvalItem);
        item->cacheId = TYPEOID;
        item->hashValue = exemption_hash;
        planned->invalItems = lappend(planned->invalItems, item);
        has_dependent_plans = true;
    }
    return planned;
}

// The hook has one more parameter from 19 on.
PlannedStmt *plan(Query *query, const char *text, int options, ParamListInfo parameters, auto... more)
{
    Query *of_function = copy_function_query(query);
    PlannedStmt *planned = plan_with_exemption(query, text, options, parameters, more...);
    if (of_function != nullptr)
        watch_function_plan(planned, of_function, options);
    return planned;
}

// With SET row_security = off, the rewriter would reject the policies before the planner hook can remove them.
void on_function(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
    if (event == FHET_START && !row_security && exempt_role() == GetUserId())
        set_nested({{"row_security", "on"}});
    if (previous_function_hook != nullptr)
        previous_function_hook(event, function, argument);
}

} // namespace

void install_planner_and_function_hooks()
{
    previous_function_hook = std::exchange(fmgr_hook, on_function);
    previous_planner = planner_hook;
    planner_hook = plan;
}

bool in_user_code()
{
    return innermost != nullptr;
}

Oid exempt_role()
{
    return innermost != nullptr ? innermost->role : InvalidOid;
}

void push_exempt_role(Oid role)
{
    static bool registered = false;
    if (!std::exchange(registered, true)) {
        RegisterXactCallback(
            [](XactEvent event, void *) {
                if (event == XACT_EVENT_ABORT || event == XACT_EVENT_PARALLEL_ABORT)
                    pop_since(InvalidSubTransactionId);
            },
            nullptr);
        RegisterSubXactCallback(
            [](SubXactEvent event, SubTransactionId id, SubTransactionId, void *) {
                if (event == SUBXACT_EVENT_ABORT_SUB)
                    pop_since(id);
            },
            nullptr);
    }
    set_innermost(new (MemoryContextAlloc(TopMemoryContext, sizeof(Exemption)))
                      Exemption{.role = role, .subtransaction = GetCurrentSubTransactionId(), .outer = innermost});
}

void pop_exempt_role()
{
    Exemption *ended = innermost;
    set_innermost(ended->outer);
    pfree(ended);
}

} // namespace outbox::pg
