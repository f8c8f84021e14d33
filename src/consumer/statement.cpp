#include "consumer/statement.hpp"

#include "pg/guard.hpp"

#include <map>

extern "C" {
#include "executor/executor.h"
}

namespace outbox::consumer {

namespace {

ExecutorRun_hook_type previous_run;

// It is never destroyed, because a backend that exits drops its portals from an exit handler.
auto &watched_statements()
{
    static auto *const by_execution = new std::multimap<const void *, std::shared_ptr<Statement>>;
    return *by_execution;
}

// The further parameters depend on the server's version.
template <typename... Parameters>
void count_rows(QueryDesc *query, ScanDirection direction, uint64 limit, Parameters... parameters)
{
    previous_run(query, direction, limit, parameters...);
    for (auto [each, end] = watched_statements().equal_range(query->estate); each != end; ++each) {
        each->second->rows += query->estate->es_processed;
        each->second->is_suspended = limit != 0 && query->estate->es_processed == limit;
    }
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

} // namespace

std::shared_ptr<const Statement> watch_statement(FunctionCallInfo receive_call)
{
    auto statement = std::make_shared<Statement>();
    EState *execution = reinterpret_cast<ReturnSetInfo *>(receive_call->resultinfo)->econtext->ecxt_estate;
    if (execution == nullptr || execution->es_plannedstmt == nullptr)
        return statement;
    statement->plan = effects_on_call(*execution->es_plannedstmt, receive_call->flinfo->fn_expr);
    pg::call([&] { forget_at_end(execution); });
    watched_statements().emplace(execution, statement);
    return statement;
}

void install_statement_hook()
{
    watched_statements(); // so that the hook allocates nothing
    previous_run = ExecutorRun_hook != nullptr ? ExecutorRun_hook : standard_ExecutorRun;
    ExecutorRun_hook = count_rows;
}

} // namespace outbox::consumer
