// Makes the lists of a rule follow DDL on their tables. Server regime.
#pragma once

#include "capture/ddl/schema_change.hpp"
#include "capture/ddl/stored_rule.hpp"

namespace outbox::capture {

// Edits the rule in memory and returns true if it changed. A list whose table is dropped is removed, with a warning.
bool follow_in_lists(Rule *rule, const SchemaChange &change);

// Whether the change may have broken a list.
bool concerns_lists(const Rule &rule, const SchemaChange &change);

// Whether a list names its table with this schema.
bool has_list_in_schema(const Rule &rule, const char *schema);

} // namespace outbox::capture
