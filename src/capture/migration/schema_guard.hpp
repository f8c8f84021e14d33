// Keeps DDL from taking a schema away that the search_path of a rule names: part of outbox.guard_rules(). Without it a
// name in the rule's SQL would be found no more, or in another schema of the path.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
}

namespace outbox::capture {

// Of ddl_command_end. Raises dependent_objects_still_exist. Lists that name the schema follow it.
void guard_renamed_schema(Node *command);

// Of ddl_command_end, with its altered_objects(). After SET SCHEMA, a table's rule still reads the former schema.
void keep_path_of_moved_table(Node *command, List *changes);

// Of sql_drop. Rules of tables that were dropped with the schema are in nobody's way.
void guard_dropped_schemas();

} // namespace outbox::capture
