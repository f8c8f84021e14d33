// The extension's functions fix their search_path. Their DDL also fires the users' event triggers, which expect the
// path of the session, as for any other command. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// For a function that is declared without a search_path: calls the body under the fixed one.
Datum with_fixed_search_path(PGFunction body, FunctionCallInfo fcinfo);

// Runs the commands under the caller's search_path, so they must qualify every name.
void run_own_ddl(const char *commands);

} // namespace outbox::capture
