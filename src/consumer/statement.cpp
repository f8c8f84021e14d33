#include "consumer/statement.hpp"

#include "pg/guard.hpp"

#include <map>

extern "C" {
#include "access/transam.h"
#include "catalog/pg_class.h"
#include "executor/executor.h"
#include "utils/snapmgr.h"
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
    statement->plan = effects_on_call(*execution->es_plannedstmt, receive_call->flinfo->fn_expr);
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
    ExecutorRun_hook = count_rows;
}

} // namespace outbox::consumer
