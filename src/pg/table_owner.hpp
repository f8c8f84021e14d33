// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "catalog/pg_class.h"
#include "utils/syscache.h"
}

namespace outbox::pg {

// InvalidOid if the table does not exist. It takes no lock.
inline Oid table_owner(Oid table)
{
    return GetSysCacheOid1(RELOID, Anum_pg_class_relowner, ObjectIdGetDatum(table));
}

} // namespace outbox::pg
