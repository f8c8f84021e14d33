#include "capture/plan/change.hpp"

#include "capture/rule/condition.hpp"
#include "capture/plan/diff.hpp"

namespace outbox::capture {

namespace {

RowState state_of(const CapturePlan &plan, const Row &row)
{
    const int index = plan.soft_delete.index;
    return index < 0 || row.nulls[index] ? RowState::live : state_of_value(plan.soft_delete, row.values[index]);
}

// No virtual column is computed, because its failure could not be recorded here.
bool key_changed(const CapturePlan &plan, TupleTableSlot *before, TupleTableSlot *after)
{
    if (unlikely(plan.tells_of_another || plan.coalesces))
        return any_changed(plan.entity_id, row_of(plan, before), row_of(plan, after));
    if (!plan.splits_key_changes)
        return false;
    for (const Column &column : std::span(plan.entity_id.columns, plan.entity_id.count)) {
        slot_getsomeattrs(before, column.index + 1);
        slot_getsomeattrs(after, column.index + 1);
        if (value_changed(column, {before->tts_values, before->tts_isnull}, {after->tts_values, after->tts_isnull}))
            return true;
    }
    return false;
}

// Both rows are there, and count. Only an event can tell the former tenant that the row has left, so a move always
// makes one.
bool find_update(const CapturePlan &plan, Change *change)
{
    const bool deleted = state_of(plan, change->row) > state_of(plan, change->before);
    const bool moved =
        plan.tenants.any() && plan.reports_removals && changed_tenants(plan, change->before, change->row).any();
    change->operation = deleted ? Operation::remove : Operation::update;
    if (unlikely(moved) && plan.event_types[static_cast<int>(change->operation)] == nullptr)
        change->operation = Operation::insert;
    const bool watched = moved || any_changed(plan.watch, change->before, change->row);
    if (plan.watch.count > 0 && !watched && !deleted)
        return false;
    change->changed_count = find_changes(plan, change->before, change->row, change->changed);
    return deleted || watched || std::any_of(change->changed, change->changed + change->changed_count, [&](int place) {
               return !plan.columns[place].ignored;
           });
}

void set_rows(const CapturePlan &plan, TupleTableSlot *old_row, TupleTableSlot *new_row, Change *change)
{
    change->old_row = old_row;
    change->new_row = new_row;
    change->row = row_of(plan, new_row != nullptr ? new_row : old_row);
    change->before = old_row != nullptr ? row_of(plan, old_row) : change->row;
    change->latest = change->row;
    change->changed_count = 0;
    change->before_unknown = false;
}

} // namespace

bool any_changed(const ColumnList &columns, const Row &before, const Row &after)
{
    return std::any_of(columns.columns, columns.columns + columns.count,
                       [&](const Column &column) { return value_changed(column, before, after); });
}

Tenants changed_tenants(const CapturePlan &plan, const Row &before, const Row &after)
{
    return {.workspace = any_changed(plan.workspace_id, before, after),
            .project = any_changed(plan.project_id, before, after)};
}

bool is_soft_deleted(const CapturePlan &plan, const Row &row)
{
    return state_of(plan, row) == RowState::deleted;
}

bool meets_condition(const CapturePlan &plan, TupleTableSlot *row)
{
    return plan.condition == nullptr || meets(*plan.condition, row);
}

Change change_of_rows(const CapturePlan &plan, TupleTableSlot *old_row, TupleTableSlot *new_row)
{
    Change change{};
    set_rows(plan, old_row, new_row, &change);
    return change;
}

int split(const CapturePlan &plan, const RowVersions &versions, RowVersions (&parts)[2])
{
    const auto [before, after, latest] = versions;
    if (before == nullptr || after == nullptr || !key_changed(plan, before, after)) {
        parts[0] = versions;
        return 1;
    }
    parts[0] = {.before = before, .after = nullptr, .latest = after};
    parts[1] = {.before = nullptr, .after = after};
    return 2;
}

// A row that does not meet the condition counts as not there: so an update that enters it is an insert, and one that
// leaves it a delete. Neither is a soft-deleted row there, but its delete event shows the row as it has become.
bool find_change(const CapturePlan &plan, const RowVersions &versions, Change *change)
{
    // Before anything is taken apart: statements that set columns to what they were are common.
    auto [old_row, new_row, latest] = versions;
    if (old_row != nullptr && new_row != nullptr && stored_alike(old_row, new_row))
        return false;

    if (latest == nullptr)
        latest = new_row != nullptr ? new_row : old_row;
    if (old_row != nullptr && !meets_condition(plan, old_row))
        old_row = nullptr;
    if (new_row != nullptr && !meets_condition(plan, new_row))
        new_row = nullptr;
    if (old_row == nullptr && new_row == nullptr)
        return false;
    set_rows(plan, old_row, new_row, change);
    if (latest != new_row)
        change->latest = row_of(plan, latest);

    if (unlikely(old_row != nullptr && new_row != nullptr && is_soft_deleted(plan, change->before))) {
        if (plan.event_types[static_cast<int>(Operation::insert)] == nullptr) // the restore is then an update
            return !is_soft_deleted(plan, change->row) && find_update(plan, change);
        old_row = nullptr;
        set_rows(plan, old_row, new_row, change);
    }
    if (old_row == nullptr) {
        change->operation = Operation::insert;
        return !is_soft_deleted(plan, change->row);
    }
    if (new_row == nullptr) {
        // The soft delete was the event.
        change->operation = Operation::remove;
        return !is_soft_deleted(plan, change->row);
    }
    return find_update(plan, change);
}

bool find_net_change(const CapturePlan &plan, const RowVersions &versions, bool lists_changed, Change *change)
{
    if (find_change(plan, versions, change))
        return true;
    if (!lists_changed || versions.before == nullptr || versions.after == nullptr ||
        !meets_condition(plan, versions.after))
        return false;
    set_rows(plan, versions.before, versions.after, change);
    change->operation = Operation::update;
    change->changed_count = find_changes(plan, change->before, change->row, change->changed);
    return !is_soft_deleted(plan, change->row);
}

} // namespace outbox::capture
