// Changes the row security policies in a query that the rewriter has finished. All of these go by the current role.
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/parsenodes.h"
}

namespace outbox::pg {

// `index` counts the query's range table from 1.
bool has_policies(const Query &query, int index);
void remove_policies(Query *query, int index);

// For all tables, also those of subqueries.
void remove_all_policies(Query *query);
void add_all_policies(Query *query);

} // namespace outbox::pg
