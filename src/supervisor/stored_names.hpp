// Destinations and the archive store roles, functions, foreign servers and tables by name, so that a dump keeps them
// and a migration can swap them. PostgreSQL knows of no such dependency, so a statement that takes a name away would
// stop delivery without a word. It gets a warning instead. The options do not follow a rename, which may be half of a
// swap.
//
// C++ regime, inside a transaction.
#pragma once

struct List;
struct Node;

namespace outbox::supervisor {

// Whether the statement renames or moves an object, or drops a role or function. Any regime.
bool may_take_name(Node *statement);
// Before such a statement. The result is for warn_of_lost_names(), and palloc'd, because the statement may fail.
const List *names_at_risk(Node *statement);
// After it.
void warn_of_lost_names(Node *statement, const List *at_risk);

// A role can be renamed from any database. So each keeper leaves the roles of its destinations in shared memory.
void publish_stored_roles();

} // namespace outbox::supervisor
