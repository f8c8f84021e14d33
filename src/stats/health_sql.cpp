// outbox.health(): what outbox.problems() lists, as one row that a probe can judge. In a server that has not preloaded
// the library nothing can be listed, which is the worst problem of all. Neither can it before an update.
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/query.hpp"

extern "C" {
#include "funcapi.h"
}

OUTBOX_SQL_FUNCTION(outbox_health)

namespace outbox::stats {

namespace {

constexpr const char *health_query =
    "SELECT CASE WHEN bool_or(severity = 'failing') THEN 'failing' WHEN count(*) > 0 THEN 'degraded' ELSE 'ok' END,"
    "       coalesce(array_agg(concat_ws(': ', coalesce(kind || ' ', '') || relay || coalesce('/' || lane, ''), "
    "problem, detail)"
    "                          ORDER BY severity DESC, relay, lane, problem), '{}')"
    "  FROM outbox.problems_with_kind($1::interval)";

constexpr const char *not_preloaded =
    "{\"outbox_relay is not in shared_preload_libraries: nothing is relayed, and writes to tracked tables fail\"}";

Datum form_row(FunctionCallInfo fcinfo, const char *status, const char *reasons)
{
    TupleDesc descriptor = nullptr;
    get_call_result_type(fcinfo, nullptr, &descriptor);
    char *values[] = {const_cast<char *>(status), const_cast<char *>(reasons)};
    return HeapTupleGetDatum(BuildTupleFromCStrings(TupleDescGetAttInMetadata(descriptor), values));
}

} // namespace

} // namespace outbox::stats

Datum outbox_health(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    if (!pg::preloaded())
        return stats::form_row(fcinfo, "failing", stats::not_preloaded);
    if (pg::is_update_pending())
        return stats::form_row(fcinfo, "failing", psprintf("{\"%s\"}", pg::describe_pending_update()));
    pg::require_arguments(fcinfo, {"max_delay"});
    return pg::entry([&] {
        const pg::Row row = pg::query(stats::health_query, {pg::interval_argument(fcinfo, 0)}).front();
        return pg::call([&] { return stats::form_row(fcinfo, row[0]->c_str(), row[1]->c_str()); });
    });
}
