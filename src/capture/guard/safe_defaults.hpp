// What a rule gets without asking for it, because it would otherwise leak a value or leave a copy of its table wrong.
//
// outbox.track() stores these defaults with the rule. This file keeps them true when the table changes, and gives them
// to the rules that arrive in another way: with a dump, a manual trigger, or the update of the extension.
//
// Server regime.
#pragma once

#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// Edits the rule in memory, and returns true if it has changed. `added` has the names that columns have just got.
bool hide_secrets(StoredRule *stored, const Value &added);

// Applies every default to the table's rules, and stores them. It never fails for a rule that does not work.
void store_safe_defaults(Oid table);

} // namespace outbox::capture
