// Refuses what would fail a write, or make a false event, on a table of Citus (rule/citus.hpp). A table can be tracked
// first or distributed first, so the same checks run at both moments. A trigger that Citus creates again keeps its
// rule's notes. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// After an internal trigger was created. Citus distributes a table without a command, so only the object access hook
// sees it.
void guard_citus_distribution(Oid internal_trigger);

// After a trigger of this table was created or enabled.
void guard_citus_triggers(Oid oid);

// After a command that may have made a name in any rule's SQL mean a table of Citus.
void guard_readers_of_citus();

// For outbox.track(): a rule for a table of Citus leaves out TRUNCATE by default.
void adapt_to_citus(Rule *given, Oid table);

} // namespace outbox::capture
