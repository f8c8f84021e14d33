// What the rules of this database need from each table: the columns that they read, and the operations that they must
// see. What their SQL reaches only through the body of a function is not found. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::replica {

// Returns a JSON array with an object for each use of a table by a rule:
//
//   tracked, target   the OIDs of the rule's table and of the used one
//   columns           their names
//   operations        as in the option "publish" of a publication
//   condition         the text of the condition outside which rows do not matter, or null
//   has_triggers      false if only the rule's SQL reads the table
//   has_children      whether its inheritance children are read too
//
// A rule that does not compile is left out. Raises lock_not_available rather than make a monitor wait for a table.
const char *describe_rule_inputs();

} // namespace outbox::replica
