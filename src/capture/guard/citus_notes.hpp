// Keeps a rule's notes (catalog/rule_notes.hpp) when Citus creates its trigger again: for a new, moved or split
// shard, or for a table that it rebuilds. Citus omits the trigger's comment, and without the notes in it, the
// replacement of a hidden column would be published. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/rel.h"
}

namespace outbox::capture {

// After a capture trigger was created. Copies the comment that the coordinator has committed for its original.
void inherit_notes(const Trigger &trigger, Relation table);

} // namespace outbox::capture
