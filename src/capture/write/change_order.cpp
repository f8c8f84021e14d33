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

// The statement that fired the trigger holds one reference to its table, and one to the partitioned table.
bool is_open_elsewhere(Oid oid)
{
    Relation table = RelationIdGetRelation(oid);
    const bool is_open = table->rd_refcnt > 2;
    RelationClose(table);
    return is_open;
}

} // namespace

// A statement keeps its tables open until its triggers have fired. A foreign key action does not: it leaves its
// triggers to the statement that caused it.
bool outer_statement_uses(const CapturePlan &plan, Relation table)
{
    const Oid oid = RelationGetRelid(table);
    return table->rd_refcnt > 1 || (open_writes.cascaded_tables & OpenWrites::table_bit(oid)) != 0 ||
           (plan.table != oid && is_open_elsewhere(plan.table));
}

RowOrder order_of_change(const CapturePlan &plan, const TriggerData &call, const RowVersions &rows)
{
    const bool overtakes = may_overtake(plan, call);
    open_writes.has_overtaking_change |= overtakes;
    Relation table = call.tg_relation;
    if (likely(!open_writes.has_overtaking_change) || !TRIGGER_FIRED_FOR_ROW(call.tg_event) ||
        table->rd_tableam != GetHeapamTableAmRoutine())
        return {};

    RowOrder order{.may_overtake = overtakes};
    if (rows.after == nullptr) {
        // A removed row has had its entity since its command began, so it precedes all later commands.
        order.command = commands_of(table, rows.before).superseded;
        order.precedes = has_entity_alone(plan, table) ? order.command + 1 : InvalidCommandId;
        order.entity = entity_of(plan, rows.before);
        return order;
    }
    const Commands commands = commands_of(table, rows.after);
    order.command = commands.wrote;
    order.precedes = commands.superseded;
    order.entity = entity_of(plan, rows.after);
    if (const std::uint64_t former = entity_of(plan, rows.before); former != order.entity)
        order.former_entity = former;
    return order;
}

} // namespace outbox::capture
