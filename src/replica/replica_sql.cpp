// outbox.subscription_findings(), outbox.compare_with_source() and outbox.is_source_rewound(), which tell health()
// whether a subscription still carries what the rules need. They change nothing at the source.
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"
#include "pull/source_session.hpp"
#include "relay/store/parked_table.hpp"
#include "replica/apply_status.hpp"
#include "replica/publication_gaps.hpp"
#include "stats/shown_values.hpp"
#include "stats/visible_error.hpp"

extern "C" {
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_subscription_findings)
OUTBOX_SQL_FUNCTION(outbox_compare_with_source)
OUTBOX_SQL_FUNCTION(outbox_is_source_rewound)

namespace outbox::replica {

namespace {

// Compares this server with a subscription's source, through the subscription's own connection string. Only the source
// knows that the slot is lost, that a table has left the publication, or which type a missing column has. C++ regime,
// inside a transaction.

// A monitor must not wait long for outbox.health().
constexpr std::chrono::seconds patience{2};

// It needs a password exactly when the subscription's own worker does. That rule is new in version 16.
constexpr const char *select_subscription = R"sql(
    SELECT subslotname, subpublications, NOT rolsuper AND to_jsonb(s) @> '{"subpasswordrequired": true}',
           coalesce((SELECT remote_lsn FROM pg_replication_origin_status WHERE external_id = 'pg_' || s.oid), '0/0')::text
      FROM pg_subscription AS s JOIN pg_roles AS r ON r.oid = subowner WHERE s.oid = $1 AND subslotname IS NOT NULL)sql";

// Version 16 invalidates a slot for other reasons too, and then also shows it as lost.
constexpr const char *select_usable_slot =
    "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND wal_status IS DISTINCT FROM 'lost'";

// $1 is the position that the subscription has applied. A standby that has just restarted may be behind without a loss.
constexpr const char *select_if_behind =
    "SELECT WHERE CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_lsn() < $1::pg_lsn END";

// attnames is new in version 15. The value that ADD COLUMN gave to existing rows is not replicated, and Django drops
// the default afterwards, so it comes from attmissingval. Only version 18 can send generated columns.
constexpr const char *select_published_columns = R"sql(
    SELECT json_agg(json_build_object(
               'schema', nspname, 'relation', relname, 'name', attname,
               'type', format_type(atttypid, atttypmod), 'value', array_to_string(attmissingval, '')))
      FROM pg_publication_tables AS p
      JOIN pg_namespace AS n ON nspname = schemaname
      JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, tablename)
      JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
     WHERE pubname = ANY ($1::text[]) AND coalesce(to_jsonb(p) -> 'attnames' ? attname, true)
       AND (attgenerated = '' OR current_setting('server_version_num')::int >= 180000))sql";

// $1 is the result of that query.
constexpr const char *with_published = R"sql(
    WITH published AS (SELECT *, to_regclass(format('%I.%I', schema, relation)) AS target
                         FROM json_to_recordset($1::json) AS (schema text, relation text, name text, type text, value text)))sql";

constexpr const char *select_missing_columns = R"sql(
    SELECT format('ALTER TABLE %s %s;', target,
                  string_agg(DISTINCT concat(format('ADD %I %s', name, type), ' DEFAULT ' || quote_literal(value)), ', '))
      FROM published
     WHERE target IS NOT NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND attname = name)
     GROUP BY target ORDER BY 1)sql";

constexpr const char *select_unpublished_table = R"sql(
    SELECT srrelid::regclass FROM pg_subscription_rel
     WHERE srsubid = $2 AND srrelid NOT IN (SELECT seqrelid FROM pg_sequence)
       AND NOT EXISTS (SELECT FROM published WHERE target = srrelid) ORDER BY 1 LIMIT 1)sql";

// A json column stores the text of a jsonb value as it arrives.
constexpr const char *select_other_type = R"sql(
    SELECT format('column %I of table %s has the type %s at the source, but %s here', name, target, type, here)
      FROM published JOIN pg_attribute ON attrelid = target AND attname = name, format_type(atttypid, atttypmod) AS here
     WHERE here <> type AND (type, here) <> ('jsonb', 'json') ORDER BY 1 LIMIT 1)sql";

struct SourceState {
    bool has_slot = true;
    std::optional<std::string> columns; // JSON
    std::optional<std::vector<std::string>> gaps;
};

// Checks the source's position, and then calls ask(session, slot, publications). It gives up silently if the source is
// unavailable or slow.
template <typename F>
void visit_source(Oid subscription, F &&ask)
{
    const auto rows = pg::select<std::string, std::string, bool, std::string>(select_subscription, {subscription});
    if (rows.empty())
        return;
    const auto &[slot, publications, requires_password, applied] = rows.front();
    // The subscription's worker gets the same error, and health() reports that one.
    const char *connection_string = nullptr;
    auto look_up = [&] { connection_string = pg::compat::connection_string_of(subscription); };
    if (pg::call([&] { return pg::attempt(look_up); }) != nullptr || connection_string == nullptr)
        return;
    const auto deadline = std::chrono::steady_clock::now() + patience;
    const auto attend = [&] {
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
        if (std::chrono::steady_clock::now() > deadline)
            throw pull::SourceError("the source is too slow");
    };
    const pull::SourceLogin login{
        {connection_string, {{"fallback_application_name", "outbox_relay"}, {"client_encoding", "UTF8"}}},
        requires_password};
    try {
        pull::SourceSession session(login, attend);
        const bool is_behind = !session.select(select_if_behind, {applied}).empty();
        pg::call([&] { store_position_check(subscription, is_behind); });
        ask(session, slot, publications);
    } catch (const pull::SourceError &) {
        return;
    } catch (const pg::Error &error) {
        // The module libpq is optional.
        if (error.sqlstate() != ERRCODE_UNDEFINED_FILE && error.sqlstate() != ERRCODE_LOCK_NOT_AVAILABLE)
            throw;
    }
}

std::optional<SourceState> ask_source(Oid subscription)
{
    std::optional<SourceState> state;
    visit_source(
        subscription, [&](pull::SourceSession &session, const std::string &slot, const std::string &publications) {
            state = SourceState{!session.select(select_usable_slot, {slot}).empty(),
                                session.select(select_published_columns, {pg::utf8(publications)}).at(0).at(0)};
            state->gaps = find_publication_gaps(subscription, publications, session);
        });
    return state;
}

// A statement that is cut off must not be run, so rows that do not fit are left for a later report.
template <std::size_t Size>
void store_rows(std::array<char, Size> &field, const char *query, const pg::Arguments &arguments)
{
    std::string text;
    for (const auto &[row] : pg::select<std::string>(std::string(with_published) + query, arguments))
        if (text.size() + 1 + row.size() < Size)
            text.append(text.empty() ? "" : " ").append(row);
    strlcpy(field.data(), text.c_str(), Size);
}

// Those that do not fit appear when others have been closed.
void store_gaps(decltype(SourceReport::gaps) &field, const std::vector<std::string> &gaps)
{
    field = {};
    std::size_t used = 0;
    for (const std::string &gap : gaps)
        if (used + gap.size() + 1 < field.size())
            used += gap.copy(&field[used], gap.size()) + 1;
}

// Waits for a few seconds at most. What it cannot find out in that time stays as it is, and the result is then false.
// Throws pg::Error.
bool renew_report(Oid subscription, SourceReport *report)
{
    report->made_at = GetCurrentTimestamp();
    pg::call([&] { store_report(subscription, *report); }); // so that other sessions do not ask as well
    const std::optional<SourceState> source = ask_source(subscription);
    if (!source)
        return false;
    report->has_lost_slot = !source->has_slot;
    const std::string columns = relay::in_database(source->columns.value_or("[]"));
    store_rows(report->missing_columns, select_missing_columns, {columns});
    store_rows(report->unpublished_table, select_unpublished_table, {columns, subscription});
    store_rows(report->other_type, select_other_type, {columns});
    if (source->gaps)
        store_gaps(report->gaps, *source->gaps);
    pg::call([&] { store_report(subscription, *report); });
    return source->gaps.has_value();
}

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
    add("rewound", {}, pg::call([&] { return status_of(subscription).rewound_at; }));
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

Datum outbox_is_source_rewound(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    const Oid subscription = PG_GETARG_OID(0);
    if (replica::status_of(subscription).position_checked_at < PG_GETARG_TIMESTAMPTZ(1))
        pg::entry([&] { replica::visit_source(subscription, [](const auto &...) {}); });
    PG_RETURN_BOOL(replica::status_of(subscription).rewound_at != 0);
}
