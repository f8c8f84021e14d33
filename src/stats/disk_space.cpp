// outbox.free_disk_space(): what is left where a table grows.
#include "pg/extension.hpp"

#include <sys/statvfs.h>

extern "C" {
#include "catalog/pg_tablespace.h"
#include "common/relpath.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_free_disk_space)

Datum outbox_free_disk_space(PG_FUNCTION_ARGS)
{
    const Oid own = get_rel_tablespace(PG_GETARG_OID(0));
    const char *directory = GetDatabasePath(MyDatabaseId, OidIsValid(own) ? own : MyDatabaseTableSpace);
    struct statvfs space {};
    if (statvfs(directory, &space) != 0)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not determine free space in \"%s\": %m", directory),
                errdetail("The table is stored in this directory."), errhint("Check that the file system is mounted."));
    PG_RETURN_INT64(static_cast<std::int64_t>(space.f_bavail) * static_cast<std::int64_t>(space.f_frsize));
}
