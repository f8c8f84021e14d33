// Keeps the plan of a SQL function from crossing between a caller and the user code that we run as another role.
//
// Before PostgreSQL 18, a function in LANGUAGE sql stays outside the plan cache. It is planned once per call site, with
// the row security policies of the role that called it first. PL/pgSQL keeps such call sites until the transaction
// ends. So if the application and a rule call one PL/pgSQL function, the second would see the rows of the first.
//
// An executor hook notices that, and runs a plan for the current role instead. Invalidating the PL/pgSQL expression
// would be simpler, but PL/pgSQL frees its old state only with the transaction, so a bulk write would grow by a plan
// for each row.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"
}

namespace outbox::pg {

void install_executor_hook();

// For the planner hook, before the query is changed. Returns a copy if it is a SQL function's, and may depend on row
// security; otherwise null.
Query *copy_function_query(Query *query);

// Watches the plan that was made of that query, if it does depend on row security.
void watch_function_plan(PlannedStmt *plan, Query *copy, int options);

} // namespace outbox::pg
