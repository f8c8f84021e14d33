// Finds hidden values that a rule would publish, so that no change of a rule or a table exposes one without a warning.
// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// Warns of the columns that `current` hides and `rule` publishes.
void warn_of_exposed_columns(Relation table, const Rule &current, const Rule &rule);

// Whether the column is generated from one that the rule hides.
bool is_generated_from_hidden(const Rule &rule, const char *column);

} // namespace outbox::capture
