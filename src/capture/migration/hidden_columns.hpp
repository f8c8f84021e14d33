// Keeps a column hidden when a migration replaces it, as some tools do to change its type.
//
// A rule can name only columns that exist, so it loses the name of an excluded or masked column that is dropped or
// renamed. A note (rule_notes.hpp) keeps how that name was hidden. The next column that gets the name is hidden in the
// same way, by the same command, and so before any row can have it.
//
// Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// Takes the rule before it follows the change.
void remember_hidden_column(const StoredRule &stored, const SchemaChange &change);

// Takes the rule after it has followed the change. Edits it in memory, and returns true if it changed. Warns of a
// column that the rule cannot hide.
bool hide_replacement(StoredRule *stored, const SchemaChange &change);

} // namespace outbox::capture
