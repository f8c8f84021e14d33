#include "log/citus_nodes.hpp"

#include "log/as_owner.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/pg_namespace.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_warn_of_other_nodes)
OUTBOX_SQL_FUNCTION(outbox_note_other_nodes)

namespace outbox::log {

namespace {

bool citus_catalog_has(const char *rows)
{
    bool found = false;
    if (pg::call([] { return OidIsValid(get_relname_relid("pg_dist_node", PG_CATALOG_NAMESPACE)); }))
        as_owner([&] { found = !pg::select<>(rows).empty(); });
    return found;
}

// `last_statement` is the start of the last one that has come here with this level.
void report_other_nodes(int level, TimestampTz &last_statement)
{
    const TimestampTz statement = GetCurrentStatementStartTimestamp();
    if (std::exchange(last_statement, statement) != statement && is_called_for_cluster())
        pg::call([&] {
            ereport(level, errmsg("this statement covers only the Citus coordinator"),
                    errdetail("Each worker stores and delivers the events of its own shards."),
                    errhint("Repeat it with run_command_on_workers(), or use run_command_on_all_nodes() instead."));
        });
}

} // namespace

bool is_in_citus_cluster()
{
    return citus_catalog_has("SELECT FROM pg_dist_node WHERE groupid <> 0 LIMIT 1");
}

// Citus also recognizes its own connections by their application name.
bool is_called_for_cluster()
{
    return MyBackendType == B_BACKEND && !std::string_view(application_name).starts_with("citus_run_command") &&
           is_in_citus_cluster() && citus_catalog_has("SELECT FROM pg_dist_local_group WHERE groupid = 0");
}

void warn_of_other_nodes()
{
    static TimestampTz last_statement = 0;
    report_other_nodes(WARNING, last_statement);
}

} // namespace outbox::log

Datum outbox_warn_of_other_nodes(FunctionCallInfo)
{
    outbox::pg::entry(outbox::log::warn_of_other_nodes);
    PG_RETURN_VOID();
}

// Monitors poll the views, so a warning would fill the server's log. Our functions read them as their owner, and some,
// such as outbox.health(), do cover the workers.
Datum outbox_note_other_nodes(FunctionCallInfo)
{
    static TimestampTz last_statement = 0;
    if (!InLocalUserIdChange())
        outbox::pg::entry([] { outbox::log::report_other_nodes(NOTICE, last_statement); });
    PG_RETURN_BOOL(true);
}
