// outbox.subscription_findings() and outbox.compare_with_source().
#include "pg/compat.hpp"
#include "replica/source_report.hpp"
#include "stats/shown_values.hpp"
#include "stats/visible_error.hpp"

OUTBOX_SQL_FUNCTION(outbox_subscription_findings)
OUTBOX_SQL_FUNCTION(outbox_compare_with_source)

namespace outbox::replica {

namespace {

// Monitors call outbox.health() often, and each report costs the source a connection.
constexpr int report_interval_ms = 10'000;
// The delay of the last transaction says nothing about a worker that has been idle since.
constexpr int delay_lifetime_ms = 10'000;

// The source has refused to stream, or a table here does not fit its changes.
bool needs_explanation(const ApplyError &error, const SourceReport &report)
{
    return report.made_at < error.since &&
           (error.sqlstate == ERRCODE_PROTOCOL_VIOLATION || error.sqlstate == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE);
}

std::string visible_message(const ApplyError &error)
{
    if (error.may_quote_row && !stats::may_read("event"))
        return std::string("SQLSTATE ") + unpack_sql_state(error.sqlstate) + ", see the server log";
    return error.message.data();
}

void list_findings(FunctionCallInfo fcinfo, Oid subscription)
{
    const auto add = [&](const char *finding, const std::string &detail, TimestampTz since = 0,
                         Oid table = InvalidOid) {
        if (!detail.empty() || since != 0)
            pg::store_row(fcinfo, {finding, std::to_string(table), stats::time_or_null(since), detail});
    };
    const SubscriptionStatus status = pg::call([&] { return status_of(subscription); });
    const TimestampTz now = GetCurrentTimestamp();
    if (status.committed_at != 0 && !TimestampDifferenceExceeds(status.applied_at, now, delay_lifetime_ms))
        add("delay", {}, now - (status.applied_at - status.committed_at));

    bool is_outdated = TimestampDifferenceExceeds(status.report.made_at, now, report_interval_ms);
    const auto errors = std::make_unique<ApplyErrors>();
    pg::call([&] { copy_apply_errors(errors.get()); });
    for (const ApplyError &error : *errors)
        if (error.subscription == subscription) {
            add("error", visible_message(error), error.since, error.table);
            is_outdated |= needs_explanation(error, status.report);
        }

    SourceReport report = status.report;
    if (is_outdated)
        (void)renew_report(subscription, &report);
    add("lost slot", {}, report.has_lost_slot ? report.made_at : 0);
    add("missing columns", report.missing_columns.data());
    add("unpublished table", report.unpublished_table.data());
    add("other type", report.other_type.data());
    for (const char *gap = report.gaps.data(); *gap != '\0'; gap += strlen(gap) + 1)
        add("gap", gap);
}

} // namespace

} // namespace outbox::replica

Datum outbox_subscription_findings(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] { replica::list_findings(fcinfo, PG_GETARG_OID(0)); });
    PG_RETURN_VOID();
}

Datum outbox_compare_with_source(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    replica::SourceReport report = replica::status_of(PG_GETARG_OID(0)).report;
    bool is_complete = false;
    pg::entry([&] { is_complete = replica::renew_report(PG_GETARG_OID(0), &report); });
    PG_RETURN_BOOL(is_complete);
}
