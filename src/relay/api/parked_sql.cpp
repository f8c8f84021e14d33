// SQL functions by which people decide about parked and dead events. Each locks those of the relay, so that no
// lane sends them, or records what it knows of them, meanwhile; and has the lanes read outbox.parked again at its
// commit.
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "pg/verbs.hpp"
#include "worker/commit_actions.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/tally_table.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_retry)
OUTBOX_SQL_FUNCTION(outbox_redrive)
OUTBOX_SQL_FUNCTION(outbox_discard)
OUTBOX_SQL_FUNCTION(outbox_skip)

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

[[noreturn]] void refuse(const std::string &relay, std::int64_t id, const std::string &why, int sqlstate,
                         const std::string &hint)
{
    throw pg::Error("event " + std::to_string(id) + " of relay \"" + relay + "\" " + why, sqlstate, hint);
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

// No row of the relay was changed: there is none in such a state (a condition), or it is awaited.
[[noreturn]] void refuse_unchanged(const std::string &relay, const std::string &relay_id, std::int64_t id,
                                   const std::string &state, const std::string &why, const std::string &hint)
{
    if (pg::query("SELECT FROM outbox.parked WHERE relay_id = $1::integer AND id = $2::bigint AND " + state,
                  {relay_id, std::to_string(id)})
            .empty())
        refuse(relay, id, why, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, hint);
    refuse(relay, id, "was skipped, but the relay has not reached it yet", ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
           "Try again after the relay has passed the event in the log.");
}

// Without an id: all, but for those that somebody gave up. A dead event that kept its key waiting was overtaken by
// none.
std::int64_t redrive(const std::string &relay, const Id &id)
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
        refuse_unchanged(relay, relay_id, *id, "state = 'dead'", "is not dead",
                         "Find dead events in outbox.parked. Use " + pg::function_for(pg::Verb::retry) +
                             " for parked events.");
    return count;
}

// Without an id: all that are dead, and have been for longer than older_than, if that is given.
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
        refuse_unchanged(relay, relay_id, *id, "true", "is not parked or dead",
                         "Find parked and dead events in outbox.parked. Use " + pg::function_for(pg::Verb::skip) +
                             " for an event that is pending in the log.");
    pg::query("UPDATE outbox.relay SET discarded = discarded + $2::bigint WHERE relay_id = $1::integer",
              {relay_id, std::to_string(count)});
    if (count > 0)
        log_decision(std::to_string(count) + " events of relay \"" + relay + "\" were discarded", reason);
    return count;
}

// A row of its own tells the lanes not to send it. It is as the lane would have parked it.
void skip_in_log(const std::string &relay, const std::string &relay_id, std::int64_t id, const std::string &error)
{
    const RelayOptions options = parse_options(load_options(std::stoi(relay_id)));
    pg::Value key_hash;
    std::string routing_key;
    if (!read_from_log({id}, [&](const log::EventView &event) {
            if (const OrderingKey key = ordering_key_of(event))
                key_hash = std::to_string(static_cast<std::int64_t>(*key));
            routing_key = options.routing_key.expand(event);
        }))
        refuse(relay, id, "does not exist", ERRCODE_UNDEFINED_OBJECT, "outbox.event lists the events.");

    const std::string event = copied_columns();
    const auto added = pg::query(
        "INSERT INTO outbox.parked (" + event +
            ", relay_id, key_hash, routing_key, state, reason, since, last_error)"
            " SELECT " +
            event +
            ", $1::integer, $3::bigint, $4, 'dead', 'skipped', clock_timestamp(), $5"
            "   FROM outbox.event AS e WHERE id = $2::bigint AND " OUTBOX_UNSETTLED("$1::integer") " RETURNING 1",
        {relay_id, std::to_string(id), key_hash, in_database(routing_key), error});
    if (added.empty())
        refuse(relay, id, "is settled", ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
               "Only an event that has not been delivered yet can be skipped.");
}

void skip(const std::string &relay, std::int64_t id, const std::string &reason)
{
    const std::string relay_id = begin_decision(relay);
    const std::string error =
        "skipped by " +
        std::string(pg::call([] { return static_cast<const char *>(GetUserNameFromId(GetSessionUserId(), false)); })) +
        ": " + reason;
    const auto rows = pg::query("SELECT state = 'dead' AND NOT blocking FROM outbox.parked"
                                " WHERE relay_id = $1::integer AND id = $2::bigint",
                                {relay_id, std::to_string(id)});
    if (rows.empty())
        skip_in_log(relay, relay_id, id, error);
    else if (*rows.front().front() == "t")
        refuse(relay, id, "is already dead", ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, pg::hint_for_dead_letters());
    else
        pg::query(
            "UPDATE outbox.parked SET state = 'dead', reason = 'skipped', next_attempt_at = NULL, blocking = false,"
            "       since = clock_timestamp(), last_error = $3"
            " WHERE relay_id = $1::integer AND id = $2::bigint",
            {relay_id, std::to_string(id), error});
    log_decision("event " + std::to_string(id) + " of relay \"" + relay + "\" was skipped", reason);
}

Id id_argument(FunctionCallInfo fcinfo, int number)
{
    return PG_ARGISNULL(number) ? std::nullopt : Id(PG_GETARG_INT64(number));
}

} // namespace

} // namespace outbox::relay

Datum outbox_retry(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    PG_RETURN_INT64(pg::entry([&] { return relay::retry(pg::text_argument(fcinfo, 0)); }));
}

Datum outbox_redrive(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    PG_RETURN_INT64(
        pg::entry([&] { return relay::redrive(pg::text_argument(fcinfo, 0), relay::id_argument(fcinfo, 1)); }));
}

Datum outbox_discard(PG_FUNCTION_ARGS)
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

Datum outbox_skip(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "id", "reason"});
    pg::entry([&] { relay::skip(pg::text_argument(fcinfo, 0), PG_GETARG_INT64(1), pg::text_argument(fcinfo, 2)); });
    PG_RETURN_VOID();
}
