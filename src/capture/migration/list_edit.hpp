// Makes the lists of a rule follow DDL on their tables. Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// These two edit the rule in memory and return true if it changed. A list whose table is dropped is removed, with a
// warning.
bool follow_in_lists(Rule *rule, const SchemaChange &change);
bool rename_schema_in_lists(Rule *rule, const char *schema, const char *new_name);

// Whether the change is about a column of the list's table.
bool is_column_of(const Rule &rule, const ListRule &list, const SchemaChange &change);

// The first list that reads the table; null: none.
const ListRule *find_list_of_table(const Rule &rule, Oid table);
// Whether a list names the column that the change is about.
bool is_in_lists(const Rule &rule, const SchemaChange &change);

// A list that the change may have broken; null: none.
const ListRule *find_affected_list(const Rule &rule, const SchemaChange &change);

} // namespace outbox::capture
