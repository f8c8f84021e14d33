// What other folders need of outbox.track() and its relatives. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

// outbox.untrack() for a local table.
void untrack(Oid table_oid, bool if_exists);

} // namespace outbox::capture
