// What a changed row means to a coalescing rule. Server regime.
#pragma once

#include "capture/event/new_event.hpp"

namespace outbox::capture {

struct RowChange {
    // One version of the row. The fields are those of an EntityChange; without an identity, it concerns no entity.
    struct Side {
        std::string_view identity;
        std::string_view content;
        std::string_view key;
    };

    std::string_view list;
    Side before;
    Side after;
    Initiator initiator;

    // Calls visit(side, sign), unless the two versions cancel each other.
    template <typename F>
    void for_each_side(F &&visit) const
    {
        if (before.identity == after.identity && before.content == after.content)
            return;
        if (before.identity.data() != nullptr)
            visit(before, -1);
        if (after.identity.data() != nullptr)
            visit(after, 1);
    }
};

// A row of a list's table, with the plan of the list's rule.
RowChange list_change(const CapturePlan &plan, const ListPlan &list, const ListPartition &partition,
                      const RowVersions &rows);

void queue_row_change(const CapturePlan &plan, const RowChange &change);

// A row of the rule's table or of a partition, with the plan of its trigger.
void queue_own_row(const CapturePlan &trigger_plan, const RowVersions &rows);

} // namespace outbox::capture
