// What the extension remembers about a rule from one migration step to the next, as lines at the end of the comment on
// the rule's trigger. A dump keeps the comment, and the rule itself stays as its owner wrote it. Server regime.
#pragma once

#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

bool has_note(const StoredRule &stored, const char *note);

// A user's own comment stays in front.
void add_note(const StoredRule &stored, const char *note);

// Returns false if there was no such note.
bool remove_note(const StoredRule &stored, const char *note);

} // namespace outbox::capture
