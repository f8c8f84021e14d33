// outbox.adopt(): the rows inserted into an application's own outbox table become events. Adoption must never make the
// application's inserts fail, so it checks the table first, and again after each change of it. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// outbox.adopt() for a local table.
Datum adopt_table(FunctionCallInfo fcinfo);

// Drops the triggers. False: the table was not adopted.
bool end_adoption(Oid table);

// After a column or constraint of the relation has changed: refuses the command if inserts would fail.
void guard_adoption(Oid relation);

} // namespace outbox::capture
