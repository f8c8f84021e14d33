// The table outbox.vacated_name: the names that captured tables had before they were dropped, renamed or moved.
//
// Triggers stay with their table, but the application writes to a name. If a migration gives that name to a copy,
// capture ends. The commit then warns, and outbox.health() reports the copy for as long as it has the name and lacks
// the trigger.
// A view that takes the name is reported too, unless it shows the rows of captured tables.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

struct VacatedName {
    const char *schema;
    const char *name;
    bool is_list;
    Oid source; // the table itself, or the one that has the list
    Oid owner;
    const char *rule; // null unless outbox.track() has created the trigger
    const char *comment;
};

void record_vacated_name(const VacatedName &vacated);
// After a table was renamed or moved. It still counts as captured while outbox.lost_trigger has it.
void record_name_if_trigger_is_lost(Oid table, const char *schema, const char *name);

// After a table or view has got its name, or a table a trigger.
void check_successor(Oid table);

// The rule of the table's predecessor. Null: there is none, or it had another owner, whose SQL must not run as this
// one.
char *rule_of_predecessor(Oid table);
// The table that has had that rule, or InvalidOid if it was dropped.
std::optional<Oid> table_of_predecessor(Oid table);

// For outbox.untrack(). Returns true if the table had a predecessor.
bool forget_predecessor(Oid table);
// Returns true if the relation is a view, and outbox.untrack() has nothing more to do or to refuse.
bool dismiss_view(Oid relation, bool if_exists);

// In the event trigger on sql_drop, before the lost triggers of dropped tables are forgotten.
// Without `may_wait`, it skips a locked table, and housekeeping clears the OIDs that remain.
void update_vacated_names(bool may_wait);

} // namespace outbox::capture
