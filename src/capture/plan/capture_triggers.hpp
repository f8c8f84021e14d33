// The row triggers that capture a table, for functions that make events without a trigger firing. outbox.track()
// creates one. A migration may create several, each with its own operations, WHEN clause and rule. Server regime.
#pragma once

#include "capture/plan/change.hpp"

extern "C" {
#include "nodes/execnodes.h"
#include "utils/reltrigger.h"
}

namespace outbox::capture {

// A list of Trigger, in firing order. `operations` is a mask of TRIGGER_TYPE_INSERT and the like; 0: all.
List *capture_triggers(Relation table, int operations = 0);

// The triggers that say what the table's existing rows look like as events: those on INSERT, or else the first of any.
// Raises undefined_object if the table is not tracked.
List *describing_triggers(Relation table);

// The first of these.
const Trigger &main_trigger(Relation table);

// The role that the SQL of the trigger's rule runs as. For a partition, that is the owner of the partitioned table.
Oid owner_of_rule(const Trigger &trigger, Relation table);

// Whether the WHEN clause needs an old row, and so says nothing about an existing one.
bool when_needs_old_row(const Trigger &trigger);

// A trigger's WHEN clause, prepared at its first use. It needs the rule's context.
class WhenClause {
  public:
    WhenClause(const Trigger &trigger, Relation table);
    // True without a clause, and if that needs an old row and there is none.
    bool passes(const RowVersions &rows);
    void end();

  private:
    Relation table_;
    const char *text_;
    bool needs_old_row_;
    MemoryContext memory_ = CurrentMemoryContext;
    EState *state_ = nullptr;
    ExprState *clause_ = nullptr;
};

// The same for a single row.
bool passes_when(const Trigger &trigger, Relation table, const RowVersions &rows);

} // namespace outbox::capture
