// Keeps DDL from giving the SQL of a rule another meaning. What its names refer to is recorded before the command, and
// compared once the rule has followed the command. Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/catalog/stored_rule.hpp"

#include <span>

namespace outbox::capture {

// What each name in the SQL of a rule refers to. A name that loses its column often still compiles: as the whole row of
// a table with that name, as a function, or as a column of an outer query.

struct Binding {
    int sql;   // counts the strings of Rule::sql()
    int token; // where the reference starts. Below zero: a relation, or a condition of a NATURAL JOIN.
    int level; // these two: the FROM item in its query
    int entry;
    Oid relation; // InvalidOid: it is a subquery or function
    Oid schema;
    int column; // 0: the whole row
    NameData column_name;
    bool is_field; // of $1, $2 or another composite value
};

using Bindings = std::span<const Binding>;

// Edits the references that meant the renamed column. Returns true if there were any.
bool rename_bound_column(Rule *rule, Bindings before, const SchemaChange &change);

// Before a utility statement runs.
void record_meanings(Node *command);

// What the rule meant before; null if nothing was recorded, or if the rule has been replaced since.
struct Meaning {
    Oid trigger;
    const char *sql; // all of it
    Bindings bindings;
    bool waits_for_commit; // deferred_renames.hpp
};
Meaning *recorded_meaning(const StoredRule &stored);

// Takes the rule with its edits. Reports a difference at `level`, ERROR or WARNING, unless the rule waits for the
// commit.
void check_meaning(Meaning *meaning, const StoredRule &stored, int level);

} // namespace outbox::capture
