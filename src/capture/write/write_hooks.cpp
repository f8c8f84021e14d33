#include "capture/write/write_hooks.hpp"

#include "capture/event/statement_tags.hpp"
#include "capture/queue/commit_queue.hpp"
#include "capture/queue/open_writes.hpp"
#include "pg/with_value.hpp"

extern "C" {
#include "executor/executor.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

ExecutorRun_hook_type previous_run;
ExecutorFinish_hook_type previous_finish;
ProcessUtility_hook_type previous_utility;

template <typename F>
void run_as_open_write(const QueryDesc *execution, F &&statement)
{
    const OpenWrite write{.execution = execution, .outer = open_writes.innermost};
    pg::with_value(&open_writes.innermost, &write, statement);
}

// All immediate triggers of the statement have fired.
void end_write()
{
    if (open_writes.any())
        return;
    if (reads_tags())
        note_tags_of_write();
    open_writes.cascaded_tables = 0;
    open_writes.has_overtaking_change = false;
    release_held_events();
}

bool changes_rows(const QueryDesc &execution)
{
    return execution.operation != CMD_SELECT || execution.plannedstmt->hasModifyingCTE;
}

// A dump turns this setting off for its session.
bool is_loading_dump()
{
    return !check_function_bodies;
}

void add_dump_hint(void * /*argument*/)
{
    if (geterrcode() == ERRCODE_UNIQUE_VIOLATION)
        errhint("This database has its own relays and webhooks. Leave them out of the dump with pg_dump -N outbox.");
}

// A dump of only the data includes the extension's configuration, which collides with that of the target database.
template <typename F>
void load_rows(const QueryDesc *execution, const char *schema, F &&statement)
{
    if (schema == nullptr || strcmp(schema, "outbox") != 0)
        return run_as_open_write(execution, statement);
    ErrorContextCallback advice{.previous = error_context_stack, .callback = add_dump_hint, .arg = nullptr};
    pg::with_value(&error_context_stack, &advice, [&] { run_as_open_write(execution, statement); });
}

// Null if the plan has no local target, as with a distributed table of Citus.
const char *target_schema(const EState &state)
{
    if (state.es_opened_result_relations == NIL)
        return nullptr;
    return get_namespace_name(
        RelationGetNamespace(linitial_node(ResultRelInfo, state.es_opened_result_relations)->ri_RelationDesc));
}

// The further parameters depend on the server's version.
template <typename... Parameters>
void on_run(QueryDesc *execution, Parameters... parameters)
{
    const auto run = [&] { previous_run(execution, parameters...); };
    if (!changes_rows(*execution))
        run();
    else if (is_loading_dump() && execution->operation == CMD_INSERT)
        load_rows(execution, target_schema(*execution->estate), run);
    else
        run_as_open_write(execution, run);
}

void note_cascade(const EState &state)
{
    ListCell *cell = nullptr;
    foreach (cell, state.es_opened_result_relations)
        open_writes.cascaded_tables |=
            OpenWrites::table_bit(RelationGetRelid(lfirst_node(ResultRelInfo, cell)->ri_RelationDesc));
}

void on_finish(QueryDesc *execution)
{
    if (!changes_rows(*execution))
        return previous_finish(execution);
    run_as_open_write(execution, [&] { previous_finish(execution); });
    if ((execution->estate->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS) != 0)
        note_cascade(*execution->estate);
    else
        end_write();
}

// COPY FROM changes rows without running a plan.
template <typename... Parameters>
void on_copy(PlannedStmt *planned, Parameters... parameters)
{
    if (!IsA(planned->utilityStmt, CopyStmt) || !castNode(CopyStmt, planned->utilityStmt)->is_from)
        return previous_utility(planned, parameters...);
    const RangeVar *table = castNode(CopyStmt, planned->utilityStmt)->relation;
    load_rows(nullptr, table->schemaname, [&] { previous_utility(planned, parameters...); });
    end_write();
}

} // namespace

void install_write_hooks()
{
    previous_run = ExecutorRun_hook != nullptr ? ExecutorRun_hook : standard_ExecutorRun;
    previous_finish = ExecutorFinish_hook != nullptr ? ExecutorFinish_hook : standard_ExecutorFinish;
    previous_utility = ProcessUtility_hook != nullptr ? ProcessUtility_hook : standard_ProcessUtility;
    ExecutorRun_hook = on_run;
    ExecutorFinish_hook = on_finish;
    ProcessUtility_hook = on_copy;
}

} // namespace outbox::capture
