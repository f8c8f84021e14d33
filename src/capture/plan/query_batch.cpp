#include "capture/plan/query_batch.hpp"

#include "capture/rule/sql_tokens.hpp"

extern "C" {
#include "executor/executor.h"
#include "utils/plancache.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

struct QueryBatch::Execution {
    SPIPlanPtr plan;
    CachedPlan *cached;
    QueryDesc *query;
    Execution *next;
};

namespace {

void bind(ParamListInfo parameters, SPIPlanPtr plan, const QueryRows &rows)
{
    for (int i = 0; i < parameters->numParams; i++)
        parameters->params[i] = {
            .value = rows.values[i], .isnull = rows.nulls[i] == 'n', .ptype = SPI_getargtypeid(plan, i)};
}

TupleTableSlot *next_row(const QueryDesc &query)
{
    MemoryContext caller = MemoryContextSwitchTo(query.estate->es_query_cxt);
    ResetPerTupleExprContext(query.estate);
    TupleTableSlot *row = ExecProcNode(query.planstate);
    MemoryContextSwitchTo(caller);
    return TupIsNull(row) ? nullptr : row;
}

QueryDesc *start_query(SPIPlanPtr plan, const CachedPlan &cached, const QueryRows &rows)
{
    ParamListInfo parameters = makeParamList(2);
    bind(parameters, plan, rows);
    QueryDesc *query = CreateQueryDesc(linitial_node(PlannedStmt, cached.stmt_list), source_of(plan).query_string,
                                       GetActiveSnapshot(), InvalidSnapshot, None_Receiver, parameters, nullptr, 0);
    ExecutorStart(query, EXEC_FLAG_SKIP_TRIGGERS);
    return query;
}

QueryResult fetch_result(const QueryDesc &query, TupleDesc columns)
{
    QueryResult result{.columns = columns};
    if (TupleTableSlot *row = next_row(query)) {
        result.first = ExecCopySlotHeapTuple(row);
        result.rows = next_row(query) == nullptr ? 1 : 2;
    }
    return result;
}

void end_query(QueryDesc *query)
{
    ExecutorFinish(query);
    ExecutorEnd(query);
    FreeQueryDesc(query);
}

} // namespace

const CachedPlanSource &source_of(SPIPlanPtr plan)
{
    return *static_cast<CachedPlanSource *>(linitial(SPI_plan_get_plan_sources(plan)));
}

QueryResult run_once(SPIPlanPtr plan, const CachedPlan &cached, const QueryRows &rows)
{
    ErrorContextCallback description{
        .previous = error_context_stack,
        .callback = [](void *sql) { errcontext("SQL statement \"%s\"", static_cast<const char *>(sql)); },
        .arg = const_cast<char *>(source_of(plan).query_string)};
    error_context_stack = &description;
    QueryDesc *query = start_query(plan, cached, rows);
    const QueryResult result = fetch_result(*query, CreateTupleDescCopy(query->tupDesc));
    end_query(query);
    error_context_stack = description.previous;
    return result;
}

const char *rescannable_sql(const char *sql)
{
    StringInfoData inner;
    initStringInfo(&inner);
    for (const Token &token : tokens_of(sql)) {
        if (token.is_row())
            appendStringInfo(&inner, R"(("outbox rows"."$%c"))", token.text.back());
        else if (token.text != ";")
            appendBinaryStringInfo(&inner, token.text.data(), static_cast<int>(token.text.size()));
        appendStringInfoChar(&inner, ' ');
    }
    // OFFSET 0 keeps the planner from merging the two sides.
    return psprintf(R"(SELECT q.* FROM (SELECT $1 AS "$1", $2 AS "$2" OFFSET 0) AS "outbox rows",)"
                    " LATERAL (SELECT * FROM (%s) AS q OFFSET 0) AS q",
                    inner.data);
}

QueryBatch::Execution *QueryBatch::find(SPIPlanPtr plan) const
{
    Execution *execution = executions_;
    while (execution != nullptr && execution->plan != plan)
        execution = execution->next;
    return execution;
}

QueryBatch::Execution *QueryBatch::execution_of(SPIPlanPtr plan, const QueryRows &rows)
{
    if (Execution *known = find(plan)) {
        bind(known->query->params, plan, rows);
        ExecutorRewind(known->query);
        return known;
    }

    MemoryContext caller = MemoryContextSwitchTo(memory_);
    CachedPlan *cached = SPI_plan_get_cached_plan(plan);
    QueryDesc *query = start_query(plan, *cached, rows);
    executions_ =
        new (palloc(sizeof(Execution))) Execution{.plan = plan, .cached = cached, .query = query, .next = executions_};
    MemoryContextSwitchTo(caller);
    return executions_;
}

QueryResult QueryBatch::run(SPIPlanPtr plan, const QueryRows &rows)
{
    const QueryDesc &query = *execution_of(plan, rows)->query;
    PushActiveSnapshot(query.snapshot);
    const QueryResult result = fetch_result(query, query.tupDesc);
    PopActiveSnapshot();
    return result;
}

void QueryBatch::end()
{
    for (; executions_ != nullptr; executions_ = executions_->next) {
        end_query(executions_->query);
        ReleaseCachedPlan(executions_->cached, CurrentResourceOwner);
    }
}

} // namespace outbox::capture
