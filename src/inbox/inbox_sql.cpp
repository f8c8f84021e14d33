// The C part of the inbox functions. The rest is in SQL: see sql/extension/45_inboxes.sql.
#include "relay/api/duplicate_name.hpp"
#include "relay/broker/foreign_server.hpp"
#include "relay/handler/lookup.hpp"
#include "inbox/inbox_options.hpp"
#include "log/as_owner.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/option_sql.hpp"
#include "pg/typed_query.hpp"
#include "relay/api/option_advice.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/installation.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/worker_demand.hpp"
#include "stats/lane_stats.hpp"
#include "stats/shown_values.hpp"
#include "stats/visible_error.hpp"
#include "relay/lane/lane_keeping.hpp"
#include "worker/commit_actions.hpp"

OUTBOX_SQL_FUNCTION(outbox_create_inbox)
OUTBOX_SQL_FUNCTION(outbox_alter_inbox)
OUTBOX_SQL_FUNCTION(outbox_lock_inbox)
OUTBOX_SQL_FUNCTION(outbox_inbox_worker_stats)

namespace outbox::inbox {

namespace {

// Merges the changes into the options, and checks the result with the caller's rights.
std::string checked_options(const std::string &options, const std::string &changes)
{
    relay::require_object(changes);
    const std::string json = pg::select_value("SELECT jsonb_strip_nulls($1::jsonb || $2::jsonb)", {options, changes});
    const InboxOptions parsed = relay::with_sql_errors([&] { return parse_inbox_options(pg::options_of_json(json)); });
    if (!parsed.shared.server.empty())
        relay::with_sql_errors([&] { relay::require_amqp(relay::require_server(parsed.shared.server), "an inbox"); });
    relay::warn_of_likely_mistakes(changes);
    return relay::settle_role(options, changes, relay::register_handler(json, parsed.shared.handler));
}

int lock_inbox(const std::string &name)
{
    const auto rows = pg::select<int>("SELECT inbox_id FROM outbox.inbox WHERE name = $1 FOR UPDATE", {name});
    if (rows.empty())
        throw pg::Error("inbox \"" + name + "\" does not exist", ERRCODE_UNDEFINED_OBJECT,
                        "outbox.inbox_stats() lists the inboxes.");
    const int inbox_id = std::get<0>(rows.front());
    relay::own_the_log();
    relay::lock_parked_against_lanes(inbox_id);
    relay::forget_crashes_of({.relay_id = inbox_id, .lanes = 1}); // the user may be fixing their cause
    relay::announce_relay_change_at_commit();
    return inbox_id;
}

std::string create_inbox(const std::string &name, const std::string &given)
{
    relay::require_valid_name("inbox", name);
    std::string options = checked_options("{}", given);
    relay::skip_restored_ids();
    log::as_owner([&] {
        if (pg::change("INSERT INTO outbox.inbox (name, options, log_id) VALUES ($1, $2::jsonb, $3::uuid) ON CONFLICT "
                       "(name) DO NOTHING",
                       {name, options, relay::own_the_log()}) == 0)
            relay::refuse_duplicate("inbox", name);
    });
    relay::announce_relay_change_at_commit();
    relay::warn_if_slots_are_short();
    return options;
}

std::string alter_inbox(const std::string &name, const std::string &changes)
{
    int inbox_id = 0;
    std::string old_options;
    log::as_owner([&] {
        inbox_id = lock_inbox(name);
        old_options = pg::select_value("SELECT options FROM outbox.inbox WHERE name = $1", {name});
    });
    relay::require_role_of(old_options);
    std::string options = checked_options(old_options, changes);
    log::as_owner([&] {
        pg::query("UPDATE outbox.inbox SET options = $2::jsonb WHERE name = $1", {name, options});
        // Any option can be the cure that failed events wait for. This asks for their retry, as outbox.retry_now()
        // does.
        if (pg::select_value<bool>("SELECT $1::jsonb <> $2::jsonb", {old_options, options}))
            pg::change("UPDATE outbox.inbox_parked SET next_attempt_at = failed_at WHERE inbox_id = $1 AND "
                       "next_attempt_at > failed_at",
                       {inbox_id});
    });
    return options;
}

// An inbox counts in a lane's entry: published is received, confirmed is handled, and republished is duplicates.
pg::Row worker_stats(const stats::LaneStats &shown)
{
    using std::to_string;
    return {stats::name_of(shown.state),
            stats::time_or_null(shown.since),
            stats::text_or_null(shown.detail),
            stats::pid_or_null(shown.pid),
            stats::text_or_null(shown.broker),
            to_string(shown.published),
            to_string(shown.confirmed),
            to_string(shown.republished),
            to_string(shown.filtered),
            to_string(shown.refused),
            to_string(shown.memory),
            stats::text_or_null(stats::visible_error(shown.last_error, "inbox_parked")),
            stats::time_or_null(shown.last_error_at)};
}

} // namespace

} // namespace outbox::inbox

using namespace outbox;

Datum outbox_create_inbox(PG_FUNCTION_ARGS)
{
    return relay::change_options(fcinfo, inbox::create_inbox);
}

Datum outbox_alter_inbox(PG_FUNCTION_ARGS)
{
    return relay::change_options(fcinfo, inbox::alter_inbox);
}

Datum outbox_lock_inbox(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name"});
    PG_RETURN_INT32(pg::entry([&] { return inbox::lock_inbox(pg::text_argument(fcinfo, 0)); }));
}

Datum outbox_inbox_worker_stats(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    pg::entry([&] { pg::store_row(fcinfo, inbox::worker_stats(stats::shown_by(PG_GETARG_INT32(0), 0))); });
    PG_RETURN_VOID();
}
