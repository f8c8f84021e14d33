// outbox.subscription_errors().
#include "pg/compat.hpp"
#include "replica/source_diagnosis.hpp"
#include "stats/shown_values.hpp"
#include "stats/visible_error.hpp"

OUTBOX_SQL_FUNCTION(outbox_subscription_errors)

namespace outbox::replica {

namespace {

std::string cause_of(const ApplyError &error)
{
    const std::string cause = error.may_quote_row && !stats::may_read("event")
                                  ? std::string("SQLSTATE ") + unpack_sql_state(error.sqlstate) + ", see the server log"
                                  : error.message.data();
    return error.diagnosis.advice.front() == '\0' ? cause : cause + "; " + error.diagnosis.advice.data();
}

void list_errors(FunctionCallInfo fcinfo)
{
    const auto errors = std::make_unique<ApplyErrors>();
    pg::call([&] { copy_apply_errors(errors.get()); });
    for (ApplyError &error : *errors) {
        if (error.database != MyDatabaseId)
            continue;
        refresh_diagnosis(error);
        pg::store_row(fcinfo,
                      {std::to_string(error.subscription), std::to_string(error.table),
                       stats::time_or_null(error.since), cause_of(error), error.diagnosis.has_lost_slot ? "t" : "f"});
    }
}

} // namespace

} // namespace outbox::replica

Datum outbox_subscription_errors(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] { replica::list_errors(fcinfo); });
    PG_RETURN_VOID();
}
