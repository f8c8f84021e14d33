// Creates and drops the triggers on the tables of a rule's lists (lists/list_table.hpp). Server regime.
#pragma once

#include "capture/lists/entity_plan.hpp"
#include "capture/rule/trigger_modes.hpp"

namespace outbox::capture {

// The OIDs of the tables that have a trigger for the lists of `parent`. Locks none of them.
List *tables_reporting_to(Oid parent);

// Checks that the caller may track the tables of the lists, and spells their columns as the tables do.
void resolve_lists(const Rule &rule);

// The difference between the triggers that exist and those that a rule needs.
class ListTriggers {
  public:
    ListTriggers() = default;
    // `entity` is null if the table has no coalescing rule from now on.
    ListTriggers(Oid parent, const EntityPlan *entity, Disabled disabled);

    bool empty() const { return wanted_ == NIL && unwanted_ == NIL; }
    bool match() const { return commands_ == NIL; }
    // Waits for the writers of all these tables, so that none of them sees two versions of the rule.
    void lock() const;
    // Needs an SPI connection.
    void establish() const;

  private:
    void require(Relation table, Oid parent, Disabled disabled);
    void remove(Relation table, Oid parent);

    List *wanted_ = NIL;
    List *unwanted_ = NIL;
    List *commands_ = NIL;
};

// In the event trigger on sql_drop. The server drops a list's row trigger with the rule's table, but not its twin for
// TRUNCATE.
void drop_orphaned_list_triggers();

} // namespace outbox::capture
