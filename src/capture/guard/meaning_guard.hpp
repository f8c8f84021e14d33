// Keeps DDL from giving the SQL of a rule another meaning. What its names refer to is recorded before the command, and
// compared once the rule has followed the command (name_bindings.hpp). Server regime.
#pragma once

#include "capture/guard/name_bindings.hpp"

namespace outbox::capture {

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
