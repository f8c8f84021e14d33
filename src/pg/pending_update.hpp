// The library serves only the catalog of its own version. Between the restart with a new library and ALTER EXTENSION
// UPDATE, the application's writes still make events, and everything else waits:
//
//   functions   are refused before they are called, except those that check_function_call() lists
//   workers     do not start (supervisor/keeper.cpp)
//   DDL         is refused where it would store something about a rule, by require_current_catalog()
//
// So only the code that writes events must tolerate the tables of an earlier release.
// Server regime, inside a transaction.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

// Whether this database has the extension in another version than the library. False without the extension, and inside
// the extension's own scripts.
bool is_update_pending();

// Whether this session is running the script that creates or updates the extension.
bool runs_own_script();

// What is wrong and what to do, as one line. Requires is_update_pending().
const char *describe_pending_update();

// Raises object_not_in_prerequisite_state, with the command to run, if is_update_pending().
void require_current_catalog();

// Call it before the executor looks up a function. That also covers the SQL functions of an earlier release, and those
// whose C symbols no longer exist.
void check_function_call(Oid function);

} // namespace outbox::pg
