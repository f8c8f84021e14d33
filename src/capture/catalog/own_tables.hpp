// How an event trigger gets at a table of the extension. It never waits for one, because unrelated DDL must not wait
// for maintenance of our tables. Server regime.
#pragma once

#include "pg/extension.hpp"

extern "C" {
#include "storage/lmgr.h"
}

namespace outbox::capture {

// Locks a table of the schema outbox for writing, if it exists and is free.
inline bool is_available(const char *own_table)
{
    const Oid oid = pg::table_oid(own_table);
    return OidIsValid(oid) && ConditionalLockRelationOid(oid, RowExclusiveLock);
}

} // namespace outbox::capture
