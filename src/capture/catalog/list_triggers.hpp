// Creates and drops the triggers on the tables of a rule's lists (lists/list_table.hpp). They change in the same
// transaction as the rule, so no writer sees a list without its trigger. Server regime.
#pragma once

#include "capture/lists/entity_plan.hpp"
#include "capture/rule/trigger_modes.hpp"

namespace outbox::capture {

// The OIDs of the tables that have a trigger for the lists of `parent`. Locks none of them.
List *tables_reporting_to(Oid parent);
// The reverse: the tables whose lists this one has a trigger for.
List *parents_of_list_table(Oid table);

// Checks that the caller owns the tables that become lists, and spells their columns as the tables do.
void resolve_lists(const Rule &rule);

// Whether the rule, in its normal form, has the lists that the table's current rule has.
bool has_same_lists(Relation table, Jsonb *rule);

// The difference between the triggers that exist and those that a rule needs.
class ListTriggers {
  public:
    ListTriggers() = default;
    // `entity` is null if the table has no coalescing rule from now on.
    ListTriggers(Oid parent, const EntityPlan *entity, bool lists_change, Disabled disabled);

    bool empty() const { return to_lock_ == NIL && unwanted_ == NIL; }
    bool match() const { return commands_ == NIL && unwanted_ == NIL; }
    // Waits for the writers of the tables whose triggers or lists change, so that none sees two versions of a list.
    void lock() const;
    void establish() const;

  private:
    void require(Relation table, Disabled disabled);

    Oid parent_ = InvalidOid;
    List *to_lock_ = NIL;
    List *unwanted_ = NIL;
    List *commands_ = NIL;
};

// In the event trigger on sql_drop. The server drops a list's row trigger with the rule's table, but not its twin for
// TRUNCATE.
void drop_orphaned_list_triggers();

} // namespace outbox::capture
