// Which rules read a table in their SQL, directly or through views. Compiling the SQL would wait for locks on all that
// it reads, so it is only parsed, and the names in its FROM clauses are looked up as the rule's owner would find them.
// What the SQL reaches only through a function or a policy is not seen. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
}

namespace outbox::capture {

// The tracked tables, other than these, whose rules read one of these tables. Both lists hold OIDs.
List *tracked_readers_of(List *tables);

} // namespace outbox::capture
