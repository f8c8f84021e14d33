// Column names as people type them. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// The column with exactly this name, or else the only one that differs in case, surrounding spaces or double quotes.
// Returns `name` if there is none. Raises ambiguous_column.
const char *resolve_column(TupleDesc columns, const char *name);

// Resolves every name in the rule. A string with commas that names no column is a list.
Rule resolve_columns(Rule rule, TupleDesc columns);

} // namespace outbox::capture
