#include "capture/write/row_changes.hpp"

#include "capture/event/depth_header.hpp"
#include "capture/event/trace_headers.hpp"
#include "capture/plan/diff.hpp"
#include "capture/plan/value_context.hpp"
#include "capture/queue/commit_queue.hpp"
#include "pg/attempt.hpp"
#include "pg/text_view.hpp"
#include "pg/transaction_lock.hpp"

extern "C" {
#include "access/table.h"
}

namespace outbox::capture {

namespace {

using Side = RowChange::Side;

// As under any rule, a null is an error only in a row that meets the condition.
void refuse_null_key(const CapturePlan &plan, std::string_view content)
{
    TupleTableSlot *row = store_content(content, MakeSingleTupleTableSlot(plan.entity->columns, &TTSOpsHeapTuple));
    Relation table = table_open(linitial_oid(plan.relations), NoLock);
    if (meets_condition(plan, row))
        (void)entity_id_of(plan, row_of(plan, row), table);
    table_close(table, NoLock);
}

Side own_side(const CapturePlan &plan, const AttrMap *places, TupleTableSlot *slot)
{
    if (slot == nullptr)
        return {};
    const Row row = table_row_of(plan, places, slot);
    const std::string_view content = content_of_row(plan, places, slot);
    if (std::ranges::none_of(std::span(plan.entity_id.columns, plan.entity_id.count),
                             [&](const Column &column) { return row.is_null(column); }))
        return {.identity = pg::view_of(identity_of(plan.entity->key, key_values_of(plan, row))), .content = content};
    refuse_null_key(plan, content);
    return {};
}

// If the condition fails and failures are recorded, the row counts. Reading the list then fails in the same way, and
// that is recorded for the entity.
bool is_in_list(const CapturePlan &plan, const ListPartition &partition, TupleTableSlot *row)
{
    if (partition.condition == nullptr)
        return true;
    if (likely(!plan.record_failures))
        return meets(*partition.condition, row);
    bool met = true;
    (void)pg::attempt([&] { met = meets(*partition.condition, row); });
    return met;
}

Side list_side(const CapturePlan &plan, const ListPlan &list, const ListPartition &partition, TupleTableSlot *row)
{
    constexpr std::array<bool, INDEX_MAX_KEYS> no_nulls{};
    KeyValues key{};
    if (row == nullptr || !partition.rows.read_key(row, &key) || !is_in_list(plan, partition, row))
        return {};
    return {.identity = pg::view_of(identity_of(plan.entity->key, key)),
            .content = item_of(list, partition, row),
            .key = serialize_values(plan.entity->key.formats, {.values = key.data(), .nulls = no_nulls.data()})};
}

const CapturePlan &plan_of_partitioned_table(const CapturePlan &partition)
{
    const Oid oid = linitial_oid(partition.relations);
    pg::lock_until_end(oid, AccessShareLock);
    Relation table = table_open(oid, NoLock);
    const CapturePlan *plan = coalescing_plan(table);
    if (plan == nullptr)
        elog(ERROR, "table %u has lost the rule of its partition", oid);
    table_close(table, NoLock);
    return *plan;
}

} // namespace

RowChange list_change(const CapturePlan &plan, const ListPlan &list, const ListPartition &partition,
                      const RowVersions &rows)
{
    TupleTableSlot *latest = rows.after != nullptr ? rows.after : rows.before;
    slot_getsomeattrs(latest, partition.attributes);
    const ValueContext values(plan);
    const RowChange change{.list = list.signature,
                           .before = list_side(plan, list, partition, rows.before),
                           .after = list_side(plan, list, partition, rows.after),
                           .initiator = initiator_of(plan, partition.initiator_id,
                                                     {.values = latest->tts_values, .nulls = latest->tts_isnull})};
    values.leave();
    return change;
}

void queue_row_change(const CapturePlan &plan, const RowChange &change)
{
    change.for_each_side([&](const Side &side, int sign) {
        const Jsonb *headers = with_depth_header(trace_headers());
        queue_change(plan,
                     {.identity = side.identity,
                      .list = change.list,
                      .content = side.content,
                      .sign = sign,
                      .key = side.key,
                      .initiator_id = pg::view_of(change.initiator.id),
                      .initiator_type = pg::view_of(change.initiator.type),
                      .headers = {reinterpret_cast<const char *>(headers), headers != nullptr ? VARSIZE(headers) : 0}});
    });
}

void queue_own_row(const CapturePlan &trigger_plan, const RowVersions &rows)
{
    if (rows.before != nullptr && rows.after != nullptr && stored_alike(rows.before, rows.after))
        return;
    const AttrMap *places = trigger_plan.places;
    const CapturePlan &plan = places == nullptr ? trigger_plan : plan_of_partitioned_table(trigger_plan);
    const Row latest = table_row_of(plan, places, rows.after != nullptr ? rows.after : rows.before);
    const ValueContext values(plan);
    const RowChange change{.before = own_side(plan, places, rows.before),
                           .after = own_side(plan, places, rows.after),
                           .initiator = initiator_of(plan, plan.initiator_id, latest)};
    values.leave();
    queue_row_change(plan, change);
}

} // namespace outbox::capture
