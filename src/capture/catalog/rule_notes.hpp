// What the extension remembers about a rule from one migration step to the next, as lines at the end of the comment on
// the rule's trigger. A dump keeps the comment, and the rule itself stays as its owner wrote it. Server regime.
#pragma once

#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// A column is hidden by "exclude", by default as a secret, or by one of the masks. The notes store these words.
inline constexpr std::array hiding_ways{"exclude", "default", "null", "redact", "sha256"};

// As the notes and the messages have it. `list` is null for a column of the rule's own table.
const char *column_phrase(const char *column, const ListRule *list);
// Says how the rule hid an earlier column of this name.
const char *hidden_note(const char *column, const ListRule *list, const char *way);

bool has_note(const StoredRule &stored, const char *note);
// For the saved comment of a trigger that is gone.
bool has_note(const char *comment, const char *note);

// A user's own comment stays in front.
void add_note(const StoredRule &stored, const char *note);

// Returns false if there was no such note.
bool remove_note(const StoredRule &stored, const char *note);

} // namespace outbox::capture
