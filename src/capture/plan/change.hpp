// What happened to a row, in the rule's terms. Server regime.
#pragma once

#include "capture/lists/list_items.hpp"
#include "capture/plan/plan.hpp"

namespace outbox::capture {

// A row before and after what happened to it; null: it was not there.
struct RowVersions {
    TupleTableSlot *before;
    TupleTableSlot *after;
    TupleTableSlot *latest; // as the user left it, if that is neither; null: it is
};

struct Change {
    Operation operation;
    TupleTableSlot *new_row; // null: none
    TupleTableSlot *old_row;
    Row row; // what the event is about: the new row; of a removed one, the old row
    Row before;
    Row latest; // the row as the user left it, which says who that was; of a removed one, as it was
    std::int16_t changed[MaxHeapAttributeNumber]; // places in plan.columns
    int changed_count;
    bool before_unknown;            // nothing is said about what the row was
    bool before_is_rebuilt = false; // from an earlier event, which lacks the excluded columns

    std::span<const ListEdit> list_edits; // one for each list of the rule, or none
    const char *previous_lists = nullptr; // members of previous_attributes, if they are known instead of the edits
};

bool any_changed(const ColumnList &columns, const Row &before, const Row &after);
Tenants changed_tenants(const CapturePlan &plan, const Row &before, const Row &after);

bool is_soft_deleted(const CapturePlan &plan, const Row &row);

// A rule without a condition is met by every row.
bool meets_condition(const CapturePlan &plan, TupleTableSlot *row);

// Returns false if there is no event to write. The slots are used as long as the change is.
bool find_change(const CapturePlan &plan, const RowVersions &versions, Change *change);

// The same for the first and the last version of an entity under a coalescing rule. If the entity is soft-deleted, a
// change of its lists is no event.
bool find_net_change(const CapturePlan &plan, const RowVersions &versions, bool lists_changed, Change *change);

// What has to be told of by events of their own; returns how many. An update may take the row from one entity to
// another: that is a delete to the one, and an insert to the other.
int split(const CapturePlan &plan, const RowVersions &versions, RowVersions (&parts)[2]);

// A change of these rows (null: there is none), whatever they hold: the operation, and what the rule has to say, are
// left to the caller.
Change change_of_rows(const CapturePlan &plan, TupleTableSlot *old_row, TupleTableSlot *new_row);

// Of a whole table.
inline Change truncation()
{
    return Change{.operation = Operation::truncate};
}

} // namespace outbox::capture
