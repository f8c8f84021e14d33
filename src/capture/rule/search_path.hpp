// The rule's key "search_path": the schemas in which its SQL finds names. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// A stored rule never names the schema of its table, so a clone of that schema with its triggers reads its own tables.
// "$schema" stands for it, and null for a path of only that. A rule that is in use has the name:
// complete_search_path().
Rule with_relative_path(Rule rule);
const char *absolute_path(const Rule &rule, const char *schema);

// Raises invalid_parameter_value for what is no list of schemas, or names a temporary one.
void check_search_path(const Rule &rule);

// $user is the schema of the name of the rule's owner, as whom the SQL runs. Not given: it names none, for the schema
// of the table is taken, whatever its name.
bool names_schema(const Rule &rule, const char *schema);

// The other relation that the path finds by the name of the table. InvalidOid: it finds that table first, or none.
Oid namesake_in_path(const Rule &rule, Relation table);

// The rule's search_path, followed by the schemas of the extension types in the columns of `tables` (OIDs). Without its
// own operators, a type such as citext is silently compared as text. The empty path stays empty.
const char *effective_search_path(const Rule &rule, List *tables);

} // namespace outbox::capture
