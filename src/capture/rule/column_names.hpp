// Column names as people type them. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// The column with exactly this name, or else the only one that differs in case, surrounding spaces or double quotes.
// Returns `name` if there is none. Raises ambiguous_column.
const char *resolve_column(TupleDesc columns, const char *name);

// Resolves the names in the value of one key. A string with commas that names no column is a list.
void resolve_names(Value *value, const char *key, TupleDesc columns);

// The same for all keys that name columns of the rule's own table.
Rule resolve_columns(Rule rule, TupleDesc columns);

// deletedAt and deleted_at both become deletedat.
std::string_view letters_of(std::string_view name);

} // namespace outbox::capture
