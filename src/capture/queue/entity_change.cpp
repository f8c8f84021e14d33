#include "capture/queue/entity_change.hpp"

#include "capture/lists/list_items.hpp"
#include "capture/plan/capture_triggers.hpp"
#include "capture/plan/plan_cache.hpp"
#include "capture/rule/target.hpp"
#include "capture/schema/contract.hpp"
#include "pg/compat.hpp"
#include "pg/transaction_lock.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/xact.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// The fields after the table and the identity.
template <typename Change, typename Number, typename Bytes>
void for_each_field(Change &change, Number &&number, Bytes &&bytes)
{
    bytes(change.list);
    bytes(change.content);
    number(change.sign);
    number(change.position);
    for (auto *field : {&change.key, &change.initiator_id, &change.initiator_type, &change.headers})
        bytes(*field);
}

CapturePlan *cached_plan(Relation table)
{
    const Oid trigger = row_trigger_oid(table);
    CapturePlan *plan = OidIsValid(trigger) ? find_plan(trigger) : nullptr;
    ListCell *cell = nullptr;
    foreach (cell, plan == nullptr && OidIsValid(trigger) ? capture_triggers(table) : NIL) {
        const TriggerData call{
            .tg_event = TRIGGER_EVENT_ROW, .tg_relation = table, .tg_trigger = static_cast<Trigger *>(lfirst(cell))};
        if (call.tg_trigger->tgoid == trigger)
            plan = make_checked_plan(&call);
    }
    return plan != nullptr && plan->entity != nullptr ? plan : nullptr;
}

// Returns false if this subtransaction has locked them before.
bool lock_tables(EntityPlan *entity)
{
    const std::pair now(pg::compat::my_local_transaction_id(), GetCurrentSubTransactionId());
    if (entity->tables == NIL || entity->locked_in == now)
        return false;
    ListCell *cell = nullptr;
    foreach (cell, entity->tables)
        pg::lock_until_end(lfirst_oid(cell), AccessShareLock);
    entity->locked_in = now;
    return true;
}

Row mapped_row(const AttrMap *places, TupleTableSlot *row)
{
    slot_getallattrs(row);
    const auto values = pg::make_array<Datum>(places->maplen);
    const auto nulls = pg::make_array<bool>(places->maplen);
    for (int i = 0; i < places->maplen; i++) {
        const AttrNumber number = places->attnums[i]; // 0: a dropped column
        nulls[i] = number == 0 || row->tts_isnull[number - 1];
        values[i] = nulls[i] ? Datum{0} : row->tts_values[number - 1];
    }
    return {.values = values.data(), .nulls = nulls.data()};
}

} // namespace

void encode_change(StringInfo record, const EntityChange &change)
{
    const auto number = [&](const auto &value) {
        append_bytes(record, reinterpret_cast<const char *>(&value), sizeof(value));
    };
    number(change.table);
    // With a terminator in place of a length, entities sort much as their indexes do, so lookups hit the same pages.
    append_bytes(record, change.identity.data(), static_cast<int>(change.identity.size()));
    number('\0');
    for_each_field(change, number, [&](std::string_view bytes) {
        const int size = bytes.data() != nullptr ? static_cast<int>(bytes.size()) : -1;
        number(size);
        if (size > 0)
            append_bytes(record, bytes.data(), size);
    });
}

EntityChange decode_change(std::string_view record)
{
    EntityChange change{};
    const char *next = record.data();
    const auto number = [&](auto &value) {
        std::memcpy(&value, next, sizeof(value));
        next += sizeof(value);
    };
    number(change.table);
    change.identity = next;
    next += change.identity.size() + 1;
    for_each_field(change, number, [&](std::string_view &bytes) {
        int size = 0;
        number(size);
        if (size >= 0)
            bytes = {std::exchange(next, next + size), static_cast<std::size_t>(size)};
    });
    return change;
}

Row table_row_of(const CapturePlan &plan, const AttrMap *places, TupleTableSlot *row)
{
    if (places == nullptr)
        return row_of(plan, row);
    if (likely(plan.virtual_columns.empty()))
        return mapped_row(places, row);
    return row_of(plan, store_content(content_of_row(plan, places, row),
                                      MakeSingleTupleTableSlot(plan.entity->columns, &TTSOpsHeapTuple)));
}

std::string_view content_of_row(const CapturePlan &plan, const AttrMap *places, TupleTableSlot *row)
{
    HeapTuple tuple = nullptr;
    if (places == nullptr) {
        tuple = ExecCopySlotHeapTuple(row);
    } else {
        const Row mapped = mapped_row(places, row);
        tuple =
            heap_form_tuple(plan.entity->columns, const_cast<Datum *>(mapped.values), const_cast<bool *>(mapped.nulls));
    }
    // Who wrote, locked or deleted this version is no part of its content.
    HeapTupleHeader header = tuple->t_data;
    std::memset(static_cast<void *>(header), 0, offsetof(HeapTupleHeaderData, t_infomask2));
    header->t_infomask2 &= HEAP_NATTS_MASK;
    header->t_infomask &= HEAP_HASNULL | HEAP_HASVARWIDTH | HEAP_HASEXTERNAL;
    return {reinterpret_cast<const char *>(header), tuple->t_len};
}

TupleTableSlot *store_content(std::string_view content, TupleTableSlot *slot)
{
    auto *tuple = static_cast<HeapTuple>(palloc0(HEAPTUPLESIZE + content.size()));
    tuple->t_len = content.size();
    tuple->t_data = reinterpret_cast<HeapTupleHeader>(reinterpret_cast<char *>(tuple) + HEAPTUPLESIZE);
    std::memcpy(static_cast<void *>(tuple->t_data), content.data(), content.size());
    return ExecStoreHeapTuple(tuple, slot, false);
}

TupleTableSlot *find_entity_row(const CapturePlan &plan, std::string_view key, TupleTableSlot *slot)
{
    KeyValues values{};
    std::array<bool, INDEX_MAX_KEYS> nulls{};
    restore_values(key, plan.entity_id.count, values.data(), nulls.data());
    TupleTableSlot *found = nullptr;
    PushActiveSnapshot(GetLatestSnapshot());
    for (const OwnPartition &partition : plan.entity->partitions)
        if (found == nullptr)
            partition.rows.for_each_row(values, [&](TupleTableSlot *row) {
                found = store_content(content_of_row(plan, partition.places, row), slot);
                return false;
            });
    PopActiveSnapshot();
    return found;
}

// Waiting for a lock may reveal that the plan is outdated. A new one locks its tables while it is compiled.
CapturePlan *coalescing_plan(Relation table)
{
    CapturePlan *plan = cached_plan(table);
    return plan != nullptr && lock_tables(plan->entity) ? cached_plan(table) : plan;
}

CapturePlan *require_coalescing_plan(Relation table)
{
    CapturePlan *plan = coalescing_plan(table);
    if (plan == nullptr)
        raise_rule_was_replaced(RelationGetRelid(table));
    return plan;
}

void raise_rule_was_replaced(Oid table)
{
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("the rule or a column of table \"%s\" was replaced during this transaction", get_rel_name(table)),
            errhint("Retry the transaction."));
    pg_unreachable();
}

} // namespace outbox::capture
