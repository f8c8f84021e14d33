// A change under a coalescing rule, while it waits for the commit: one version of the entity's row, or one item of a
// list, that appeared or disappeared. An UPDATE is two of them.
//
// The order of triggers cannot tell which version came first, because a nested statement reports its changes before
// the outer one does. So equal contents cancel each other, and what remains is the net change. Server regime.
#pragma once

#include "capture/plan/plan.hpp"

namespace outbox::capture {

// A view whose data() is null stands for a null.
struct EntityChange {
    Oid table; // that has the rule
    std::string_view identity;
    std::string_view list;    // its signature; empty for the entity's own row
    std::string_view content; // the row or the item
    int sign;                 // 1: it appeared. -1: it disappeared.
    std::int64_t position;    // as of a PendingEvent
    std::string_view key;     // serialized, to find the entity's row; only with a list
    std::string_view initiator_id;
    std::string_view initiator_type;
    std::string_view headers;
};

// Sorting the records as bytes groups them by table, entity, list and content, in this order.
void encode_change(StringInfo record, const EntityChange &change);
// The result points into the record.
EntityChange decode_change(std::string_view record);

// The row in the columns of the rule's table. `places` is null unless the row is one of a partition.
Row table_row_of(const CapturePlan &plan, const AttrMap *places, TupleTableSlot *row);

// The content of that row. TOAST pointers stay valid, because DDL flushes the queue first.
std::string_view content_of_row(const CapturePlan &plan, const AttrMap *places, TupleTableSlot *row);
TupleTableSlot *store_content(std::string_view content, TupleTableSlot *slot);

// Stores the row with this serialized key, as it is now: the transaction's snapshot may be older than the entity's last
// event. Null: there is none. The caller has locked the plan's tables.
TupleTableSlot *find_entity_row(const CapturePlan &plan, std::string_view key, TupleTableSlot *slot);

// The cached plan of the table's coalescing rule; null: it has no such rule. It locks all the tables that the rule
// reads. A transaction that took these locks only at commit would deadlock with DDL that it had made wait.
CapturePlan *coalescing_plan(Relation table);
// The same for a table that had such a rule earlier in the transaction.
CapturePlan *require_coalescing_plan(Relation table);

// For changes that no longer fit their rule: after CREATE OR REPLACE TRIGGER, which does not wait for the writers of a
// list, or after DDL while they were postponed.
[[noreturn]] void raise_rule_was_replaced(Oid table);

} // namespace outbox::capture
