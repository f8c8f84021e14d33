// outbox.capture_list(): the trigger function of a list's table (lists/list_table.hpp). It reports a changed row as a
// change of the entity that the row refers to. Before a TRUNCATE, it reports every row as deleted.
//
// A trigger that no rule names does nothing, so anyone may create one, and a restore may create it first.
//
// Server regime.
#include "capture/lists/list_table.hpp"
#include "capture/queue/entity_change.hpp"
#include "capture/queue/replicated_truncate.hpp"
#include "capture/rule/target.hpp"
#include "capture/write/capture_off.hpp"
#include "capture/write/restored_rows.hpp"
#include "capture/write/row_changes.hpp"
#include "capture/write/trigger_rows.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/transaction_lock.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "access/table.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// Null: there is nothing to queue. The lock keeps the entity's key as it is until the commit.
const CapturePlan *plan_of_parent(Oid oid, const TriggerData *call)
{
    pg::lock_until_end(oid, AccessShareLock);
    Relation parent = try_table_open(oid, NoLock);
    if (parent == nullptr)
        return nullptr;
    const CapturePlan *plan = coalescing_plan(parent);
    const Oid table = RelationGetRelid(call->tg_relation);
    if (plan != nullptr && unlikely(capture_is_off())) {
        if (list_member_oid(plan->entity->tables, table)) {
            count_uncaptured(oid, *find_trigger(parent, row_trigger_name), Operation::update);
            stats::count_capture(oid, stats::CaptureCount::suppressed);
        }
        plan = nullptr;
    }
    table_close(parent, NoLock);
    return plan;
}

void capture_row(const TriggerData *call)
{
    const CapturePlan *plan = plan_of_parent(call->tg_trigger->tgconstrrelid, call);
    if (plan == nullptr)
        return;
    const Oid table = RelationGetRelid(call->tg_relation);
    // A partition that holds a list of its own has two triggers.
    for (const ListPlan &list : plan->entity->lists)
        if (const ListPartition *partition = find_partition(list, table);
            partition != nullptr && call->tg_trigger->tgisclone == (list.table != table))
            queue_row_change(*plan, list_change(*plan, list, *partition, rows_of(call)));
}

void remove_all(const CapturePlan &plan, const ListPlan &list, const ListPartition &partition)
{
    Relation table = table_open(partition.rows.oid(), AccessShareLock);
    TupleTableSlot *row = table_slot_create(table, nullptr);
    TableScanDesc scan = pg::compat::scan_table(table, GetActiveSnapshot());
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox truncated row", ALLOCSET_DEFAULT_SIZES);
    // The last writer of a row is not the initiator of the TRUNCATE.
    ListPartition anonymous = partition;
    anonymous.initiator_id.count = 0;
    while (table_scan_getnextslot(scan, ForwardScanDirection, row)) {
        CHECK_FOR_INTERRUPTS();
        MemoryContext caller = MemoryContextSwitchTo(memory);
        queue_row_change(plan, list_change(plan, list, anonymous, {.before = row}));
        MemoryContextSwitchTo(caller);
        MemoryContextReset(memory);
    }
    MemoryContextDelete(memory);
    table_endscan(scan);
    ExecDropSingleTupleTableSlot(row);
    table_close(table, NoLock);
}

void capture_truncation(const TriggerData *call)
{
    before_replicated_truncate(); // the table has no other trigger for that until the worker has queued something
    CommandCounterIncrement();
    PushActiveSnapshot(GetLatestSnapshot());
    ListCell *cell = nullptr;
    foreach (cell, list_triggers(call->tg_relation)) {
        const CapturePlan *plan = plan_of_parent(static_cast<Trigger *>(lfirst(cell))->tgconstrrelid, call);
        for (const ListPlan &list : plan != nullptr ? plan->entity->lists : std::span<ListPlan>())
            if (list.table == RelationGetRelid(call->tg_relation))
                for (const ListPartition &partition : list.partitions)
                    remove_all(*plan, list, partition);
    }
    PopActiveSnapshot();
}

bool is_valid_call(const TriggerData *call)
{
    if (TRIGGER_FIRED_BY_TRUNCATE(call->tg_event))
        return TRIGGER_FIRED_BEFORE(call->tg_event);
    return OidIsValid(call->tg_trigger->tgconstrrelid) && !call->tg_trigger->tgdeferrable;
}

} // namespace

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_capture_list)

Datum outbox_capture_list(PG_FUNCTION_ARGS)
{
    using namespace outbox::capture;

    const auto *call = reinterpret_cast<TriggerData *>(fcinfo->context);
    if (!CALLED_AS_TRIGGER(fcinfo) || !is_valid_call(call))
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("outbox.capture_list() can only be called by the triggers that outbox.track() creates"),
                errhint("Name the table in the \"lists\" of a rule."));
    outbox::pg::require_preload();
    if (TRIGGER_FIRED_BY_TRUNCATE(call->tg_event))
        capture_truncation(call);
    else if (!is_restored_row(*call))
        capture_row(call);
    return Datum{0};
}
