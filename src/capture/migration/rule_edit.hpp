// Makes a rule follow a renamed or dropped column. The functions edit the rule only in memory, so that the caller can
// check the result before it stores it. They return true if it changed. Server regime.
#pragma once

#include "capture/catalog/schema_change.hpp"
#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

bool is_in_keys(const Rule &rule, const char *column);

// For a column of the rule's own table.
bool rename_in_keys(Rule *rule, const char *column, const char *new_name);

// The same, with a notice. Raises dependent_objects_still_exist for a column of entity_id or ordering_key.
bool drop_from_keys(StoredRule *stored, const char *column);

// For any relation or column. The parser decides which occurrences of the name meant it: those that it cannot
// resolve any more.
bool rename_in_sql(StoredRule *stored, const SchemaChange &change);

// One step of that, for an error that compiling the rule has raised (null: none).
bool rename_at_error(Rule *rule, const ErrorData *error, const SchemaChange &change);

void remove_item(Value *value, int position);

// SQL such as to_jsonb($1) - 'card' hides a column by a name that nothing can rewrite safely, because a string may mean
// something else. Raises dependent_objects_still_exist.
void refuse_rename_of_removed_member(const StoredRule &stored, const SchemaChange &change);

} // namespace outbox::capture
