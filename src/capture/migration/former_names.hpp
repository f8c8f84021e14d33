// Notices a migration that swaps a column or a table: it renames the old one away, and gives its name to a new one.
//
// A rule follows the first step, and would then silently keep reading the old one. The steps may be in different
// transactions or sessions, so the names that a rule has left behind are stored (rule_notes.hpp).
//
// Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// Takes the rule before it follows the change.
void remember_former_name(const StoredRule &stored, const SchemaChange &change);

// In ddl_command_end. If the command has given a former name to something else, the commit warns unless the rule reads
// that by then.
void guard_former_names(Node *command, List *changes);

} // namespace outbox::capture
