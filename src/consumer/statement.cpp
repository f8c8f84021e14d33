#include "consumer/statement.hpp"

#include "pg/guard.hpp"

extern "C" {
#include "access/transam.h"
#include "catalog/pg_class.h"
#include "catalog/pg_operator_d.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/plannodes.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/snapmgr.h"
}

#include <map>
#include <optional>
#include <vector>

namespace outbox::consumer {

namespace {

// Empty for a part of the plan that the events do not pass through.
using Effects = std::optional<PlanEffects>;

void combine(Effects &all, const Effects &more)
{
    if (!more)
        return;
    const PlanEffects known = all.value_or(PlanEffects{});
    all = {known.filters || more->filters, known.reorders || more->reorders, known.aggregates || more->aggregates};
}

template <typename T>
const T &node_as(const Plan &plan)
{
    return reinterpret_cast<const T &>(plan);
}

// Null unless the node scans a function.
const RangeTblFunction *function_of(const Plan &plan)
{
    return IsA(&plan, FunctionScan) ? static_cast<RangeTblFunction *>(linitial(node_as<FunctionScan>(plan).functions))
                                    : nullptr;
}

// As in `FROM receive(...) AS e, json_to_record(e.payload)`, or in a LEFT JOIN.
bool keeps_outer_rows(const Plan &loop)
{
    const auto &join = node_as<Join>(loop);
    const RangeTblFunction *inner = function_of(*loop.righttree);
    return join.jointype == JOIN_LEFT ||
           (join.jointype == JOIN_INNER && join.joinqual == NIL && loop.righttree->qual == NIL && inner != nullptr &&
            IsA(inner->funcexpr, FuncExpr) && !reinterpret_cast<FuncExpr *>(inner->funcexpr)->funcretset);
}

bool has_filtered_aggregate(const Plan &plan)
{
    List *inputs =
        pg::call([&] { return pull_var_clause(reinterpret_cast<Node *>(plan.targetlist), PVC_INCLUDE_AGGREGATES); });
    ListCell *cell = nullptr;
    foreach (cell, inputs)
        if (IsA(lfirst(cell), Aggref) && static_cast<Aggref *>(lfirst(cell))->aggfilter != nullptr)
            return true;
    return false;
}

// `call` is the function's expression in the plan. If a CTE hands its rows to several readers, all of them count.
class PlanWalk {
  public:
    PlanWalk(const PlannedStmt &statement, const void *call) : statement_(statement), call_(call) {}

    // A CTE comes before the subplans that read it, so each is walked only once.
    PlanEffects run()
    {
        Effects all;
        for (int place = 0; place < list_length(statement_.subplans); ++place) {
            of_subplans_.push_back(walk(subplan(place + 1)));
            combine(all, of_subplans_.back());
        }
        combine(all, walk(statement_.planTree));
        return all.value_or(PlanEffects{});
    }

  private:
    const Plan *subplan(int id) const { return static_cast<Plan *>(list_nth(statement_.subplans, id - 1)); }
    Effects walk(const Plan *plan) const;
    Effects of_other_inputs(const Plan &plan) const;
    PlanEffects of_node(const Plan &plan, bool is_inner_side) const;
    bool is_position(const Plan &plan, AttrNumber column) const;

    const PlannedStmt &statement_;
    const void *call_;
    std::vector<Effects> of_subplans_;
};

Effects PlanWalk::walk(const Plan *plan) const
{
    if (plan == nullptr)
        return std::nullopt;
    pg::call([] { check_stack_depth(); });
    Effects effects = walk(plan->righttree);
    const bool is_inner_side = effects.has_value();
    combine(effects, walk(plan->lefttree));
    combine(effects, of_other_inputs(*plan));
    if (effects) {
        effects->filters |= plan->qual != NIL;
        combine(effects, of_node(*plan, is_inner_side));
    }
    return effects;
}

Effects PlanWalk::of_other_inputs(const Plan &plan) const
{
    Effects effects;
    ListCell *cell = nullptr;
    if (const RangeTblFunction *function = function_of(plan); function != nullptr && function->funcexpr == call_) {
        effects = PlanEffects{};
    } else if (IsA(&plan, ProjectSet)) {
        foreach (cell, plan.targetlist)
            if (static_cast<TargetEntry *>(lfirst(cell))->expr == call_)
                effects = PlanEffects{};
    } else if (IsA(&plan, SubqueryScan)) {
        effects = walk(node_as<SubqueryScan>(plan).subplan);
    } else if (IsA(&plan, CteScan) && node_as<CteScan>(plan).ctePlanId <= std::ssize(of_subplans_)) {
        effects = of_subplans_[node_as<CteScan>(plan).ctePlanId - 1];
    } else if (IsA(&plan, Append) || IsA(&plan, MergeAppend)) {
        foreach (cell, IsA(&plan, Append) ? node_as<Append>(plan).appendplans : node_as<MergeAppend>(plan).mergeplans)
            combine(effects, walk(static_cast<Plan *>(lfirst(cell))));
    }
    return effects;
}

// A kind of node that is not listed is assumed to do the worst.
PlanEffects PlanWalk::of_node(const Plan &plan, bool is_inner_side) const
{
    switch (nodeTag(&plan)) {
    case T_Append:
    case T_CteScan:
    case T_FunctionScan:
    case T_Material:
    case T_ModifyTable:
    case T_Result:
    case T_SubqueryScan:
    case T_WindowAgg:
        return {};
    case T_ProjectSet: // another function in the select list may return no rows
        return {.filters = !of_other_inputs(plan)};
    case T_Limit:
        return {.filters = node_as<Limit>(plan).limitOffset != nullptr};
    case T_Agg:
        return {.filters = has_filtered_aggregate(plan),
                .reorders = node_as<Agg>(plan).aggstrategy != AGG_PLAIN,
                .aggregates = true};
    case T_Sort:
        return {.reorders = node_as<Sort>(plan).sortOperators[0] != Int8LessOperator ||
                            !is_position(*plan.lefttree, node_as<Sort>(plan).sortColIdx[0])};
    case T_NestLoop:
        return {.filters = is_inner_side || !keeps_outer_rows(plan), .reorders = is_inner_side};
    default:
        return {.filters = true, .reorders = true};
    }
}

// Whether this bigint column comes straight from the call, whose only such columns are `id` and the ordinality.
bool PlanWalk::is_position(const Plan &plan, AttrNumber column) const
{
    const TargetEntry *entry = get_tle_by_resno(plan.targetlist, column);
    if (entry == nullptr || !IsA(entry->expr, Var))
        return false;
    if (IsA(&plan, CteScan))
        return is_position(*subplan(node_as<CteScan>(plan).ctePlanId), reinterpret_cast<Var *>(entry->expr)->varattno);
    const RangeTblFunction *function = function_of(plan);
    return function != nullptr && function->funcexpr == call_;
}

ExecutorRun_hook_type previous_run;

// It is never destroyed, because a backend that exits drops its portals from an exit handler.
auto &watched_statements()
{
    static auto *const by_execution = new std::multimap<const void *, std::shared_ptr<Statement>>;
    return *by_execution;
}

// The parameters depend on the server's version.
template <typename... Parameters>
void note_returned_rows(QueryDesc *query, Parameters... parameters)
{
    previous_run(query, parameters...);
    for (auto [each, end] = watched_statements().equal_range(query->estate); each != end; ++each)
        each->second->has_returned_rows |= query->estate->es_processed > 0;
}

// Server regime. The next statement is likely to get the same address.
void forget_at_end(EState *execution)
{
    auto *callback = static_cast<MemoryContextCallback *>(
        MemoryContextAlloc(execution->es_query_cxt, sizeof(MemoryContextCallback)));
    callback->func = [](void *ended) { watched_statements().erase(ended); };
    callback->arg = execution;
    MemoryContextRegisterResetCallback(execution->es_query_cxt, callback);
}

// The target of an INSERT is only written.
bool reads_tables(const PlannedStmt &plan)
{
    int tables = 0;
    ListCell *cell = nullptr;
    foreach (cell, plan.rtable)
        if (const RangeTblEntry *entry = lfirst_node(RangeTblEntry, cell);
            entry->rtekind == RTE_RELATION && entry->relkind != RELKIND_VIEW)
            ++tables;
    return tables > (plan.commandType == CMD_INSERT ? 1 : 0);
}

} // namespace

// A snapshot has IDs of 32 bits, so it would misjudge a very old transaction.
bool Statement::misses_rows_of(std::uint64_t xid) const
{
    return snapshot != nullptr && pg::call([&] {
               return U64FromFullTransactionId(ReadNextFullTransactionId()) - xid < PG_INT32_MAX &&
                      XidInMVCCSnapshot(static_cast<TransactionId>(xid), snapshot);
           });
}

std::shared_ptr<const Statement> watch_statement(FunctionCallInfo receive_call)
{
    auto statement = std::make_shared<Statement>();
    EState *execution = reinterpret_cast<ReturnSetInfo *>(receive_call->resultinfo)->econtext->ecxt_estate;
    if (execution == nullptr || execution->es_plannedstmt == nullptr)
        return statement;
    statement->plan = PlanWalk(*execution->es_plannedstmt, receive_call->flinfo->fn_expr).run();
    if (reads_tables(*execution->es_plannedstmt))
        statement->snapshot = execution->es_snapshot;
    pg::call([&] { forget_at_end(execution); });
    watched_statements().emplace(execution, statement);
    return statement;
}

void install_statement_hook()
{
    watched_statements(); // so that the hook allocates nothing
    previous_run = ExecutorRun_hook != nullptr ? ExecutorRun_hook : standard_ExecutorRun;
    ExecutorRun_hook = note_returned_rows;
}

} // namespace outbox::consumer
