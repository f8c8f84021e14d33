// The names by which a rule refers to other objects. They come from its text, so finding them locks nothing. Any word
// of its SQL counts as a name. Server regime.
#pragma once

#include "capture/catalog/rule_index.hpp"
#include "capture/catalog/stored_rule.hpp"

namespace outbox::capture {

// The scopes of the index besides schemas. No schema of a user can begin with "pg_".
inline constexpr const char *varying_scope = "pg_varying"; // the schema depends on the table's owner or place
inline constexpr const char *entity_scope = "pg_entity";
inline constexpr const char *note_scope = "pg_note";
// As a name, it stands for the schema itself.
inline constexpr const char *whole_schema = "";

// Whether a rule can find names in the schema although its search_path lacks it (effective_search_path()).
bool is_implicit_schema(const char *schema);

// Whether the SQL, or else any part of the rule, may mean this object. A null schema is unknown.
bool sql_may_name(const Rule &rule, const char *schema, const char *name);
bool may_name(const Rule &rule, const char *schema, const char *name);

// Call it after each change of a table's rules, or of the comments on their triggers.
void index_rules_of(Oid table, OtherKeys others);

// Does so after a utility statement, also while the event triggers are disabled.
void index_rules_after(Node *statement);

// In the event trigger on sql_drop.
void unindex_dropped_rules();

} // namespace outbox::capture
