// What outbox.retry_now(), resend(), discard_dead() and skip_event() do for a relay. Each function locks the relay's
// parked events, so that no lane sends them, or records what it knows of them, meanwhile; and has the lanes read
// outbox.parked again at its commit.
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "worker/commit_actions.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/tally_table.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_retry_relay_events)
OUTBOX_SQL_FUNCTION(outbox_resend_relay_events)
OUTBOX_SQL_FUNCTION(outbox_discard_relay_events)
OUTBOX_SQL_FUNCTION(outbox_skip_relay_event)

namespace outbox::relay {

namespace {

using Id = std::optional<std::int64_t>;

// The relay, locked, its lanes to be told at commit; its id.
std::string begin_decision(const std::string &name)
{
    const int relay_id = lock_relay_and_parked(name);
    announce_relay_change_at_commit();
    return std::to_string(relay_id);
}

pg::Value text_of(const Id &id)
{
    return id ? pg::Value(std::to_string(*id)) : std::nullopt;
}

std::int64_t count_of(const std::string &change, const std::vector<pg::Value> &arguments)
{
    const auto rows = pg::query("WITH changed AS (" + change + " RETURNING 1) SELECT count(*) FROM changed", arguments);
    return std::stoll(*rows.front().front());
}

void log_decision(const std::string &what, const pg::Value &reason)
{
    pg::call([&] {
        ereport(LOG, errmsg("outbox_relay: %s by %s", what.c_str(), GetUserNameFromId(GetSessionUserId(), false)),
                reason ? errdetail("%s", reason->c_str()) : 0);
    });
}

std::int64_t retry(const std::string &relay)
{
    return retry_parked(std::stoi(begin_decision(relay)), false);
}

// For an event that a decision has left unchanged, so that the caller learns why.
void refuse_if_awaited(const std::string &relay, const std::string &relay_id, std::int64_t id)
{
    if (!pg::query(
             "SELECT FROM outbox.parked AS p WHERE relay_id = $1::integer AND id = $2::bigint AND " OUTBOX_AWAITED,
             {relay_id, std::to_string(id)})
             .empty())
        throw pg::Error("this event of relay \"" + relay + "\" was skipped, but the relay has not reached it yet",
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "Try again after the relay has passed the event in the log.");
}

// Without an id: all, but for those that somebody gave up. A dead event that kept its key waiting was overtaken by
// none.
std::int64_t resend(const std::string &relay, const Id &id)
{
    const std::string relay_id = begin_decision(relay);
    const std::int64_t count = count_of(
        "UPDATE outbox.parked AS p"
        "   SET state = 'parked', reason = 'waiting', attempts = 0, next_attempt_at = NULL,"
        "       since = clock_timestamp(), late = late OR (key_hash IS NOT NULL AND NOT blocking), blocking = false"
        " WHERE relay_id = $1::integer AND state = 'dead'"
        "   AND CASE WHEN $2::bigint IS NULL THEN reason <> 'skipped' ELSE id = $2::bigint END AND NOT " OUTBOX_AWAITED,
        {relay_id, text_of(id)});
    if (id && count == 0)
        refuse_if_awaited(relay, relay_id, *id);
    return count;
}

// Without an id: all that are dead, and have been for longer than older_than.
std::int64_t discard(const std::string &relay, const Id &id, const pg::Value &reason, const pg::Value &older_than)
{
    const std::string relay_id = begin_decision(relay);
    const auto rows = pg::query("WITH gone AS (DELETE FROM outbox.parked AS p WHERE relay_id = $1::integer"
                                " AND CASE WHEN $2::bigint IS NULL THEN state = 'dead' ELSE id = $2::bigint END"
                                " AND ($3::interval IS NULL OR since < clock_timestamp() - $3::interval)"
                                " AND NOT " OUTBOX_AWAITED
                                " RETURNING id, event_type), tally AS (" OUTBOX_TALLY("gone") ") SELECT id FROM gone",
                                {relay_id, text_of(id), older_than});
    std::vector<std::int64_t> ids;
    ids.reserve(rows.size());
    for (const pg::Row &row : rows)
        ids.push_back(std::stoll(*row.front()));
    record_discarded(std::stoi(relay_id), ids);
    const std::int64_t count = std::ssize(ids);
    if (id && count == 0)
        refuse_if_awaited(relay, relay_id, *id);
    pg::query("UPDATE outbox.relay SET discarded = discarded + $2::bigint WHERE relay_id = $1::integer",
              {relay_id, std::to_string(count)});
    if (count > 0)
        log_decision(std::to_string(count) + " events of relay \"" + relay + "\" were discarded", reason);
    return count;
}

bool skip(const std::string &relay, std::int64_t id, const std::string &reason)
{
    const std::string relay_id = begin_decision(relay);
    const std::string error =
        "skipped by " +
        std::string(pg::call([] { return static_cast<const char *>(GetUserNameFromId(GetSessionUserId(), false)); })) +
        ": " + reason;
    const auto rows = pg::query("SELECT state = 'dead' AND NOT blocking FROM outbox.parked"
                                " WHERE relay_id = $1::integer AND id = $2::bigint",
                                {relay_id, std::to_string(id)});
    if (rows.empty()) {
        if (give_up_in_log(std::stoi(relay_id), {{id}}, Reason::skipped, error) == 0)
            return false;
    } else if (*rows.front().front() == "t") {
        return false; // it is already dead
    } else {
        pg::query(
            "UPDATE outbox.parked SET state = 'dead', reason = 'skipped', next_attempt_at = NULL, blocking = false,"
            "       since = clock_timestamp(), last_error = $3"
            " WHERE relay_id = $1::integer AND id = $2::bigint",
            {relay_id, std::to_string(id), error});
    }
    log_decision("event " + std::to_string(id) + " of relay \"" + relay + "\" was skipped", reason);
    return true;
}

Id id_argument(FunctionCallInfo fcinfo, int number)
{
    return PG_ARGISNULL(number) ? std::nullopt : Id(PG_GETARG_INT64(number));
}

} // namespace

} // namespace outbox::relay

Datum outbox_retry_relay_events(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    PG_RETURN_INT64(pg::entry([&] { return relay::retry(pg::text_argument(fcinfo, 0)); }));
}

Datum outbox_resend_relay_events(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    PG_RETURN_INT64(
        pg::entry([&] { return relay::resend(pg::text_argument(fcinfo, 0), relay::id_argument(fcinfo, 1)); }));
}

Datum outbox_discard_relay_events(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    PG_RETURN_INT64(pg::entry([&] {
        return relay::discard(pg::text_argument(fcinfo, 0), relay::id_argument(fcinfo, 1),
                              PG_ARGISNULL(2) ? pg::Value{} : pg::text_argument(fcinfo, 2),
                              PG_ARGISNULL(3) ? pg::Value{} : pg::interval_argument(fcinfo, 3));
    }));
}

Datum outbox_skip_relay_event(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "id", "reason"});
    PG_RETURN_BOOL(pg::entry(
        [&] { return relay::skip(pg::text_argument(fcinfo, 0), PG_GETARG_INT64(1), pg::text_argument(fcinfo, 2)); }));
}
