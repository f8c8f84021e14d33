// Server regime.
#pragma once

#include "pg/roles/user_code.hpp"
#include "pg/table_owner.hpp"

extern "C" {
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

// For the triggers, checks and defaults of an adopted table. They run as its owner, and were written for the
// application's sessions, so they keep the session's settings. The table's schema follows the session's search_path.
inline pg::Caller enter_table_code(Oid table)
{
    const char *schema = quote_identifier(get_namespace_name(get_rel_namespace(table)));
    const bool has_path = namespace_search_path[strspn(namespace_search_path, " \t\n")] != '\0';
    return pg::enter_user_code({.role = pg::table_owner(table),
                                .search_path = has_path ? psprintf("%s, %s", namespace_search_path, schema) : schema,
                                .sees_own_rows = true});
}

} // namespace outbox::capture
