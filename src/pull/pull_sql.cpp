// outbox.adopt() and outbox.untrack() for a foreign table, and the statistics of pulls.
#include "capture/adopt/adopt.hpp"
#include "capture/rule/own_ddl.hpp"
#include "capture/track/track.hpp"
#include "log/as_owner.hpp"
#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/modules.hpp"
#include "pg/nested_settings.hpp"
#include "pg/option_sql.hpp"
#include "pg/typed_query.hpp"
#include "pull/pulled_rows.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/lane/lane_display.hpp"
#include "relay/lane/lane_keeping.hpp"
#include "relay/store/installation.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/worker_demand.hpp"
#include "stats/shown_values.hpp"
#include "worker/commit_actions.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_adopt_any)
OUTBOX_SQL_FUNCTION(outbox_untrack_any)
OUTBOX_SQL_FUNCTION(outbox_pull_worker_stats)

namespace outbox::pull {

namespace {

// Server regime.
bool is_own_foreign_table(FunctionCallInfo fcinfo)
{
    if (PG_ARGISNULL(0) || get_rel_relkind(PG_GETARG_OID(0)) != RELKIND_FOREIGN_TABLE)
        return false;
    pg::require_preload();
    if (!pg::compat::owns_table(PG_GETARG_OID(0), GetUserId()))
        aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_FOREIGN_TABLE, get_rel_name(PG_GETARG_OID(0)));
    return true;
}

constexpr std::chrono::seconds default_keep_for = std::chrono::days(2);

// The result is stored, and a pull that later loses the grant stalls instead of deleting silently.
std::chrono::seconds choose_keep_for(SourceTable &source, const Plan &plan, std::optional<std::chrono::seconds> asked)
{
    if (!plan.is_sql_edition)
        return {};
    if (asked && !plan.keeps_rows()) {
        pg::warn(
            "this pull will neither keep rows at the source, nor delete those that are kept already",
            "This pull does not read them, and they may be the only copy of a lost server's events. To deliver them, "
            "pull with the default \"keep_for\" first. TRUNCATE outbox.sql_edition_kept at the source deletes them.");
        return {};
    }
    if (!may_keep_rows(source.session(), plan))
        throw cannot_keep_rows();
    return asked.value_or(default_keep_for);
}

// A foreign table that is written by hand can omit a column such as workspace_id, and nothing else would show that.
void refuse_omitted_columns(SourceTable &source, const Plan &plan, const capture::Adoption &adoption)
{
    const ColumnMap found = guess_source_columns(source.session(), plan);
    std::vector<std::string> columns;
    std::vector<std::string> nulls;
    for (int field = 0; field < ColumnMap::field_count; field++) {
        if (found.columns[field] == nullptr || adoption.map.columns[field] != nullptr || adoption.is_named[field] ||
            std::ranges::count(ColumnMap::markers, field) > 0)
            continue;
        const std::string column = pg::utf8(pg::call([&] { return quote_identifier(found.columns[field]); }));
        if (std::ranges::count(plan.columns, column) > 0)
            continue;
        columns.push_back(column);
        nulls.push_back('"' + std::string(ColumnMap::name_of(field)) + "\": null");
    }
    if (!columns.empty())
        throw pg::Error(relay::in_database("events would lack these columns of the source: " + sql_list(columns)),
                        ERRCODE_FDW_COLUMN_NAME_NOT_FOUND,
                        "Add them to the foreign table, with the same names and types. To leave them out, pass "
                        "\"columns\": {" +
                            sql_list(nulls) + "}.");
}

// Runs the worker's statements on no rows, which checks the columns and privileges. Returns members of a JSON object.
std::string try_source(Plan &plan, const capture::Adoption &adoption)
{
    std::optional<SourceError> failure;
    try {
        SourceTable source(plan, [] { pg::call([] { CHECK_FOR_INTERRUPTS(); }); });
        source.read(0);
        source.settle({});
        refuse_omitted_columns(source, plan, adoption);
        plan.keep_for = choose_keep_for(source, plan, adoption.keep_for);
        source.flush_commits();
        for (const Advice &advice : source.advise())
            pg::warn(relay::in_database(advice.message), relay::in_database(advice.hint));
        return relay::in_database("\"key\":" + json_array(source.shape().key) +
                                  ",\"order_by\":" + json_array(source.shape().order)) +
               (plan.keeps_rows() ? ",\"keep_for\":" + std::to_string(plan.keep_for.count()) : "");
    } catch (const SourceError &error) {
        failure = error; // the server must not be called inside a catch block
    }
    std::string hint = failure->hint();
    if (hint == cannot_keep_rows().hint())
        hint += " With \"keep_for\": 0, the pull needs neither, but a lost second server then loses its events.";
    else if (plan.is_sql_edition)
        hint += std::string(hint.empty() ? "" : ". ") +
                "Check the host, dbname, user and password. That database needs the SQL edition, and a call of "
                "outbox.grant_access('ROLE', 'pull') for that user.";
    else if (hint.empty())
        hint = "Check the foreign server, the table owner's user mapping, and that its user may SELECT and UPDATE or "
               "DELETE at the source.";
    throw pg::Error(relay::in_database(failure->what()), ERRCODE_FDW_ERROR, relay::in_database(hint));
}

// The detected columns are stored, so that a column that is added later changes nothing. keep_for is stored in seconds.
std::string options_to_store(const std::string &options, const ColumnMap &map, const Plan &plan)
{
    return pg::select_value("SELECT $1::jsonb - 'keep_for' || jsonb_build_object('columns', $2::jsonb)"
                            " || jsonb_strip_nulls(jsonb_build_object('keep_for', nullif($3, 0)))",
                            {options, capture::describe_columns(map, capture::Unmapped::null), plan.keep_for.count()});
}

std::string start_pull(Oid table, const std::string &options)
{
    pg::require_module("libpq");
    const capture::Adoption adoption = examine_foreign_table(table, options);
    capture::warn_of_unmapped_schedule(adoption);
    Plan plan = make_plan(adoption);
    const std::string found = try_source(plan, adoption);
    const std::string stored = options_to_store(options, adoption.map, plan);
    relay::skip_restored_ids();
    log::as_owner([&] {
        for (const auto &[earlier] : pg::select<std::string>(
                 "SELECT options - CASE WHEN options -> 'keep_for' = to_jsonb($2) THEN 'keep_for' ELSE '' END"
                 "  FROM outbox.pull WHERE target = $1::regclass",
                 {table, default_keep_for.count()}))
            capture::warn_of_reset_options(adoption, options, earlier);
        const int id = pg::select_value<int>(R"sql(
            INSERT INTO outbox.pull (target, options, log_id) VALUES ($1::regclass, $2::jsonb, $3::uuid)
                ON CONFLICT (target) DO UPDATE SET options = excluded.options, log_id = excluded.log_id RETURNING pull_id)sql",
                                             {table, stored, relay::own_the_log()});
        relay::forget_crashes_of({.relay_id = id, .lanes = 1});
    });
    pg::call([] { relay::announce_relay_change_at_commit(); });
    relay::warn_if_slots_are_short();
    return "{\"columns\":" + capture::describe_columns(adoption.map, capture::Unmapped::omit) + "," + found + "}";
}

// The DELETE waits for a batch that is being stored, and the worker stores no further one.
void end_pull(Oid table, bool if_exists)
{
    std::int64_t ended = 0;
    log::as_owner([&] { ended = pg::change("DELETE FROM outbox.pull WHERE target = $1::regclass", {table}); });
    if (ended == 0 && !if_exists)
        throw pg::Error("foreign table \"" + std::string(pg::call([&] { return get_rel_name(table); })) +
                            "\" is not adopted",
                        ERRCODE_UNDEFINED_OBJECT, "outbox.pull_stats() lists the adopted foreign tables.");
    pg::call([] { relay::announce_relay_change_at_commit(); });
}

// A pull counts in a lane's entry: published is pulled, republished is duplicates, and reconnects is errors.
pg::Row worker_stats(int pull_id)
{
    relay::Clock::time_point caught_up_at{};
    {
        const relay::RegistryLock lock;
        if (const int slot = relay::find_lane(MyDatabaseId, pull_id, 0); slot >= 0)
            caught_up_at = std::min(relay::lane_entry(slot).caught_up_at.load(), relay::Clock::now());
    }
    const stats::LaneStats shown = stats::shown_by(pull_id, 0);
    return {stats::name_of(shown.state),
            stats::time_or_null(shown.since),
            stats::text_or_null(shown.detail),
            stats::pid_or_null(shown.pid),
            stats::time_or_null(caught_up_at == relay::Clock::time_point{} ? 0 : relay::timestamp_of(caught_up_at)),
            std::to_string(shown.published),
            std::to_string(shown.republished),
            std::to_string(shown.reconnects),
            stats::text_or_null(shown.last_error),
            stats::time_or_null(shown.last_error_at)};
}

} // namespace

} // namespace outbox::pull

using namespace outbox;

Datum outbox_adopt_any(PG_FUNCTION_ARGS)
{
    if (!pull::is_own_foreign_table(fcinfo))
        return capture::adopt_table(fcinfo);
    pg::require_arguments(fcinfo, {"target", "options"});
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"search_path", "pg_catalog, pg_temp"}});
    const Datum result = pg::entry([&] {
        return pg::jsonb_result(
            relay::with_sql_errors([&] { return pull::start_pull(PG_GETARG_OID(0), pg::jsonb_argument(fcinfo, 1)); }));
    });
    AtEOXact_GUC(false, nest_level);
    return result;
}

namespace {

Datum untrack_any(PG_FUNCTION_ARGS)
{
    pg::require_arguments(fcinfo, {"target", "if_exists"});
    if (pull::is_own_foreign_table(fcinfo))
        pg::entry([&] { pull::end_pull(PG_GETARG_OID(0), PG_GETARG_BOOL(1)); });
    else
        capture::untrack(PG_GETARG_OID(0), PG_GETARG_BOOL(1));
    PG_RETURN_VOID();
}

} // namespace

Datum outbox_untrack_any(PG_FUNCTION_ARGS)
{
    return capture::with_fixed_search_path(untrack_any, fcinfo);
}

Datum outbox_pull_worker_stats(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] { pg::store_row(fcinfo, pull::worker_stats(PG_GETARG_INT32(0))); });
    PG_RETURN_VOID();
}
