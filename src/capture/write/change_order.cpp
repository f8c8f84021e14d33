#include "capture/write/change_order.hpp"

#include "capture/event/key_lock.hpp"
#include "capture/plan/value_context.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "access/heapam.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// The commands of this transaction that wrote and superseded a row version. InvalidCommandId: none did.
struct Commands {
    CommandId wrote = InvalidCommandId;
    CommandId superseded = InvalidCommandId;
};

// It reads the stored tuple, because the trigger's slot may hold a copy with an outdated header.
Commands commands_of(Relation table, const TupleTableSlot *row)
{
    Commands commands;
    HeapTupleData tuple{.t_self = row->tts_tid};
    Buffer buffer = InvalidBuffer;
    if (!heap_fetch(table, SnapshotAny, &tuple, &buffer, false))
        return commands;
    LockBuffer(buffer, BUFFER_LOCK_SHARE);
    HeapTupleHeader header = tuple.t_data;
    if (TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(header)))
        commands.wrote = HeapTupleHeaderGetCmin(header);
    if ((header->t_infomask & HEAP_XMAX_INVALID) == 0 && !HEAP_XMAX_IS_LOCKED_ONLY(header->t_infomask) &&
        TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetUpdateXid(header)))
        commands.superseded = HeapTupleHeaderGetCmax(header);
    UnlockReleaseBuffer(buffer);
    return commands;
}

std::uint64_t entity_of(const CapturePlan &plan, TupleTableSlot *row)
{
    if (row == nullptr)
        return 0;
    const ValueContext values(plan);
    const text *id = key_text(plan.entity_id, row_of(plan, row));
    values.leave();
    return key_of(plan.entity_type, pg::view_of(id)).key;
}

// With a data_query, many rows can report on one entity, and each event shows what was read at its trigger. A removed
// row's event must then stay behind the events of other rows, which may have been read before the removal.
bool has_entity_alone(const CapturePlan &plan, Relation table)
{
    if (!plan.tells_of_another)
        return true;
    Bitmapset *key = RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_PRIMARY_KEY);
    if (bms_is_empty(key))
        return false;
    for (const Column &column : std::span(plan.entity_id.columns, plan.entity_id.count))
        key = bms_del_member(key, column.index + 1 - FirstLowInvalidHeapAttributeNumber);
    return bms_is_empty(key);
}

// An entity can leave one partition and come back in another, so a statement that names any partition counts too.
bool may_have_changed(const EState &state, const CapturePlan &plan, Oid table)
{
    for (const List *targets : {state.es_opened_result_relations, state.es_tuple_routing_result_relations}) {
        ListCell *cell = nullptr;
        foreach (cell, targets) {
            const auto *target = lfirst_node(ResultRelInfo, cell);
            const Oid oid = RelationGetRelid(target->ri_RelationDesc);
            const bool names_partition =
                target->ri_RelationDesc->rd_rel->relispartition && target->ri_RootResultRelInfo == nullptr;
            if (oid == table || oid == plan.table || (names_partition && table != plan.table))
                return true;
        }
    }
    return false;
}

} // namespace

// COPY and an apply worker do not show their tables, but keep them open until their triggers have fired. A foreign key
// action ends earlier, and leaves its triggers to the statement that caused it.
bool outer_statement_uses(const CapturePlan &plan, Relation table)
{
    const Oid oid = RelationGetRelid(table);
    const bool is_open_elsewhere = table->rd_refcnt > 1;
    for (const OpenWrite *write = open_writes.innermost->outer; write != nullptr; write = write->outer)
        if (write->execution != nullptr ? may_have_changed(*write->execution->estate, plan, oid) : is_open_elsewhere)
            return true;
    return (open_writes.cascaded_tables & OpenWrites::table_bit(oid)) != 0 || (IsLogicalWorker() && is_open_elsewhere);
}

RowOrder order_of_change(const CapturePlan &plan, const TriggerData &call, const RowVersions &rows, bool ends_entity)
{
    const bool overtakes = may_overtake(plan, call);
    open_writes.has_overtaking_change |= overtakes;
    Relation table = call.tg_relation;
    if (likely(!open_writes.has_overtaking_change) || !TRIGGER_FIRED_FOR_ROW(call.tg_event) ||
        table->rd_tableam != GetHeapamTableAmRoutine())
        return {};

    const Commands written = rows.after != nullptr ? commands_of(table, rows.after)
                                                   : Commands{.wrote = commands_of(table, rows.before).superseded};
    const std::uint64_t before = entity_of(plan, rows.before);
    const std::uint64_t entity = ends_entity ? before : entity_of(plan, rows.after);
    const std::uint64_t former_entity = before != entity ? before : 0;
    return {.may_overtake = overtakes,
            .command = written.wrote,
            .superseded_by = written.superseded,
            .entity = entity,
            .former_entity = former_entity,
            .frees_entity = (ends_entity || former_entity != 0) && has_entity_alone(plan, table)};
}

} // namespace outbox::capture
