#include "capture/backfill/snapshot.hpp"

#include "capture/plan/query_batch.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/write/key_lock.hpp"
#include "capture/write/new_event.hpp"

extern "C" {
#include "access/table.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// Calls visit(change, event) for each live row that meets the rule's condition. Rule queries have not run yet.
template <typename F>
void for_each_event(CapturePlan *plan, Relation table, List *rows, F &&visit)
{
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox snapshot", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    ListCell *cell = nullptr;
    foreach (cell, rows) {
        CHECK_FOR_INTERRUPTS();
        MemoryContextReset(memory);
        Change change;
        log::NewEvent event;
        if (!find_change(*plan, {.after = static_cast<TupleTableSlot *>(lfirst(cell))}, &change) ||
            is_soft_deleted(*plan, change.row))
            continue;
        change.before_unknown = true;
        if (make_event(plan, change, table, Purpose::commit, &event))
            visit(change, event);
    }
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
}

void emit_rows(CapturePlan *plan, Relation table, List *rows, Jsonb *headers, Snapshots *result)
{
    // The batch reads in one snapshot, so all keys are locked first.
    if (plan->serialize)
        for_each_event(plan, table, rows, [](const Change &, const log::NewEvent &event) {
            if (!try_lock_key(key_of(event)))
                ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("could not obtain lock on an ordering key"));
        });
    QueryBatch batch;
    for_each_event(plan, table, rows, [&](const Change &change, log::NewEvent &event) {
        if (event.payload == nullptr && !complete_event(plan, change, table, &batch, &event))
            return;
        event.headers = headers;
        result->last_event = log::append(event);
        result->emitted++;
    });
    batch.end();
}

} // namespace

Snapshots emit_snapshots(Backfill *backfill, int size)
{
    Relation table = try_table_open(backfill->table, RowShareLock);
    if (table == nullptr || table->rd_rel->relowner != backfill->owner)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table was dropped or has a new owner"), errhint("Start a new backfill."));
    PushActiveSnapshot(GetTransactionSnapshot());
    Rule rule{};
    CapturePlan *plan = plan_of_table(table, &rule);
    constexpr int insert = static_cast<int>(Operation::insert);
    plan->verbs[insert] = "snapshot";
    plan->event_types[insert] = event_type_of(rule.prefix.text(), plan->verbs[insert]);
    if (plan->serialize)
        size = std::min(size, single_key_limit());
    if (rule.search_path.count == 0)
        rule.search_path = single_value(quote_identifier(get_namespace_name(RelationGetNamespace(table))));

    Snapshots result{.event_type = rule.variant.count == 0 ? text_to_cstring(plan->event_types[insert]) : nullptr,
                     .entity_type = rule.entity.text()};
    MemoryContext caller = CurrentMemoryContext;
    const pg::Caller context =
        enter_rule_context(backfill->owner, effective_search_path(rule, list_make1_oid(backfill->table)));
    SPI_connect();
    const Chunk chunk = lock_next_chunk(table, backfill->filter, size, &backfill->position);
    result.scanned = chunk.scanned;
    result.finished = chunk.scanned < size;
    emit_rows(plan, table, chunk.rows, backfill->headers, &result);
    for (const char **text : {&backfill->position.key, &backfill->position.after, &backfill->position.last})
        *text = *text != nullptr ? MemoryContextStrdup(caller, *text) : nullptr;
    SPI_finish();
    pg::leave_user_code(context);
    PopActiveSnapshot();
    table_close(table, NoLock);
    return result;
}

} // namespace outbox::capture
