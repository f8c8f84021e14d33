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
    Relation table = table_open(plan.table, NoLock);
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

enum class Membership : std::uint8_t { outside, inside, unknown };

Membership membership_of(const CapturePlan &plan, const ListPartition &partition, TupleTableSlot *row)
{
    if (partition.condition == nullptr)
        return Membership::inside;
    Membership membership = Membership::unknown;
    auto evaluate = [&] { membership = meets(*partition.condition, row) ? Membership::inside : Membership::outside; };
    if (likely(!plan.record_failures))
        evaluate();
    else
        (void)pg::attempt(evaluate);
    return membership;
}

// A row whose condition fails is never an item. If it is new, it still counts as a change without content: reading the
// list then fails in the same way, and that is recorded for the entity.
Side list_side(const CapturePlan &plan, const ListPlan &list, const ListPartition &partition, TupleTableSlot *row,
               bool is_new)
{
    KeyValues key{};
    if (row == nullptr || !partition.rows.read_key(row, &key))
        return {};
    const Membership membership = membership_of(plan, partition, row);
    if (membership == Membership::outside || (membership == Membership::unknown && !is_new))
        return {};
    return {.identity = pg::view_of(identity_of(plan.entity->key, key)),
            .content = membership == Membership::inside ? item_of(list, partition, row) : "",
            .key = serialize_values(plan.entity->key.formats, row_of_key(key))};
}

// The trigger of a partition has no plan for entities, and that of a rule with lists has not locked their tables.
const CapturePlan &entity_plan_of(const CapturePlan &trigger_plan)
{
    if (trigger_plan.entity != nullptr && !trigger_plan.has_lists)
        return trigger_plan;
    const Oid oid = trigger_plan.table;
    if (trigger_plan.entity == nullptr)
        pg::lock_until_end(oid, AccessShareLock);
    Relation table = table_open(oid, NoLock);
    const CapturePlan *plan = require_coalescing_plan(table);
    table_close(table, NoLock);
    return *plan;
}

} // namespace

RowChange list_change(const CapturePlan &plan, const ListPlan &list, const ListPartition &partition,
                      const RowVersions &rows)
{
    TupleTableSlot *latest = rows.after != nullptr ? rows.after : rows.before;
    if (latest == nullptr) // every change has a version of its row, which the static analyzer cannot know
        pg_unreachable();
    slot_getsomeattrs(latest, partition.attributes);
    const ValueContext values(plan);
    const RowChange change{.list = list.signature,
                           .before = list_side(plan, list, partition, rows.before, false),
                           .after = list_side(plan, list, partition, rows.after, true),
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
    const CapturePlan &plan = entity_plan_of(trigger_plan);
    const Row latest = table_row_of(plan, places, rows.after != nullptr ? rows.after : rows.before);
    const ValueContext values(plan);
    const RowChange change{.before = own_side(plan, places, rows.before),
                           .after = own_side(plan, places, rows.after),
                           .initiator = initiator_of(plan, plan.initiator_id, latest)};
    values.leave();
    queue_row_change(plan, change);
}

} // namespace outbox::capture
