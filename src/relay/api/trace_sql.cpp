// outbox.trace(): where one event is, for each relay, and what it waits for there. The answer puts together what the
// views show apart: the event's state and its row in outbox.parked, its relay, and what the lane shows of itself.
#include "log/citus_nodes.hpp"
#include "log/event_id.hpp"
#include "log/read/open_writer.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "pg/settings.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/webhook_store/delivery_trace.hpp"
#include "stats/lane_stats.hpp"
#include "stats/visible_error.hpp"

extern "C" {
#include "utils/fmgrprotos.h"
#include "utils/uuid.h"
}

OUTBOX_SQL_FUNCTION(outbox_trace)
OUTBOX_SQL_FUNCTION(outbox_trace_relays)

namespace outbox::relay {

namespace {

// A row of the answer, its values as texts. `detail` says what the state waits on.
struct Trace {
    pg::Value relay, lane, state, since, detail, attempts, next_attempt_at, last_error, claimed_at, processed_at;
};

void put(FunctionCallInfo fcinfo, const Trace &trace)
{
    pg::store_row(fcinfo, {trace.relay, trace.lane, trace.state, trace.since, trace.detail, trace.attempts,
                           trace.next_attempt_at, trace.last_error, trace.claimed_at, trace.processed_at});
}

// Without deduplication, several events can have the UUID, and `known` says which one is meant.
std::optional<std::string> id_of(const pg_uuid_t &event_id, const std::string &text, log::EventId known)
{
    const auto emitted = pg::query(R"sql(
        SELECT id FROM outbox.emitted WHERE event_id = $1::uuid AND ($2::bigint <= 0 OR id = $2::bigint)
         UNION ALL
        SELECT id FROM outbox.parked
         WHERE event_id::text = $1 AND ($2::bigint <= 0 OR id = $2::bigint OR headers ? 'outbox-replay')
         LIMIT 1)sql",
                                   {text, std::to_string(known.value)});
    if (!emitted.empty())
        return emitted.front().front();
    if (known.value > 0)
        return std::to_string(known.value);
    log::Uuid uuid;
    std::copy(std::begin(event_id.data), std::end(event_id.data), uuid.begin());
    return uuid[6] >> 4 == 7 ? std::optional(std::to_string(log::id_of(uuid).value)) : std::nullopt;
}

// The event as the log has it, or a relay that has parked it. $1: its id.
#define EVENT                                                                                                          \
    "(SELECT id, xid, event_id, event_type, entity_type, entity_id, ordering_key, initiator_type, created_at"          \
    "   FROM outbox.event WHERE id = $1::bigint"                                                                       \
    " UNION ALL"                                                                                                       \
    " SELECT id, xid, event_id, event_type, entity_type, entity_id, ordering_key, initiator_type, created_at"          \
    "   FROM outbox.parked WHERE id = $1::bigint LIMIT 1) AS e"

// What its relay knows of the event. $2: relay.
constexpr const char *standing =
    "SELECT l.lane, coalesce(p.state, s.state), p.reason, p.routing_key, p.attempts, p.next_attempt_at, p.last_error,"
    "       t.claimed_at, t.processed_at, coalesce(p.since, t.processed_at, t.claimed_at,"
    "                                              CASE s.state WHEN 'unclaimed' THEN e.created_at END),"
    "       (SELECT nullif(least(h.id, p.id), p.id) FROM outbox.parked AS h"
    "         WHERE h.relay_id = p.relay_id AND h.key_hash BETWEEN p.key_hash AND p.key_hash"
    "           AND (h.state = 'parked' OR h.blocking) ORDER BY h.key_hash, h.id LIMIT 1)"
    "  FROM " EVENT "  LEFT JOIN outbox.parked AS p ON p.relay_id = $2::integer AND p.id = $1::bigint"
    " CROSS JOIN LATERAL (SELECT outbox.lane_of($2::integer, e.id, e.event_type, e.entity_type, e.entity_id,"
    "                                           e.ordering_key, e.initiator_type) AS lane) AS l"
    " CROSS JOIN LATERAL (SELECT outbox.state_of($2::integer, l.lane, e.id, e.xid) AS state) AS s"
    " CROSS JOIN LATERAL (SELECT outbox.claimed_at($2::integer, l.lane, e.id, e.xid) AS claimed_at,"
    "                            CASE WHEN p.id IS NULL THEN outbox.processed_at($2::integer, l.lane, e.id, e.xid) END"
    "                                AS processed_at) AS t";

// The last event before it of its key that the lane has claimed and not settled. $3: lane. Claims lie close together.
constexpr const char *predecessor =
    "SELECT b.id"
    "  FROM " EVENT
    " CROSS JOIN LATERAL (SELECT * FROM outbox.event WHERE id < e.id ORDER BY id DESC LIMIT 100000) AS b"
    " WHERE b.entity_type IS NOT DISTINCT FROM e.entity_type"
    "   AND coalesce(b.ordering_key, b.entity_id) = coalesce(e.ordering_key, e.entity_id)"
    "   AND outbox.state_of($2::integer, $3::smallint, b.id, b.xid) = 'claimed'"
    " ORDER BY b.id DESC LIMIT 1";

std::string parked_detail(const pg::Row &row)
{
    if (row[1] == "dead")
        return "a decision: outbox.resend() or outbox.discard_dead()";
    if (row[10])
        return "event " + *row[10] + ", which is before it in its key";
    if (row[2] == "unroutable")
        return "a queue that takes routing key \"" + row[3].value_or("") + "\"";
    return row[2] == "refused" ? "its next attempt" : "its turn";
}

// Of a lane that does not relay: why not. Empty: it does.
std::string lane_detail(const Relay &relay, int lane)
{
    if (relay.is_dormant)
        return "a broker: the relay is unused, and does not hold the event in the log";
    if (!relay.at_home)
        return "outbox.resume_destination(): the relay came with a dump or a copied database";
    if (relay.pause)
        return "outbox.resume_destination(): " + relay.pause->by + " has paused the relay" +
               (relay.pause->reason.empty() ? "" : ": " + relay.pause->reason);
    const stats::LaneStats shown = stats::shown_by(relay.relay_id, lane);
    if (relay.has_consumer && shown.state != stats::LaneState::holding)
        return shown.pid == 0 ? "a client to receive it"
                              : "the client in process " + std::to_string(shown.pid) + " to end its batch";
    if (shown.state == stats::LaneState::idle || shown.state == stats::LaneState::relaying)
        return {};
    const std::string detail = shown.detail;
    return std::string("its lane, which is ") + stats::name_of(shown.state) + (detail.empty() ? "" : ": ") + detail;
}

std::string waiting_detail(const std::string &id, const Relay &relay, const pg::Row &row)
{
    if (std::string detail = lane_detail(relay, std::stoi(*row[0])); !detail.empty())
        return detail;
    if (row[1] == "unclaimed")
        return "its turn";
    const auto before = pg::query(predecessor, {id, std::to_string(relay.relay_id), row[0]});
    const RelayOptions options = parse_options(load_options(relay.relay_id));
    const Ordering ordering = options.ordering.value_or(static_cast<Ordering>(pg::settings::ordering));
    if (ordering == Ordering::pipelined || before.empty())
        return options.kind == RelayKind::handler ? "the handler" : "the broker's confirm";
    return "event " + *before.front().front() + ", which is before it in its key";
}

// outbox.trace() shows a discarded or dropped event as "processed", so only the detail tells what became of it.
pg::Value undelivered_detail(const Relay &relay, const std::string &id)
{
    const auto rows = pg::query(R"sql(
        SELECT concat('it was ', u.state, ' at webhook "' || w.name || '"',
                      (SELECT format('; its replay by job %s is %s', job_id, c.state) FROM outbox.trace_replays(NULL, $2::bigint) AS c
                        WHERE (c.kind, c.name) = (CASE WHEN w.name IS NULL THEN 'relay' ELSE 'webhook' END, coalesce(w.name, r.name))))
          FROM outbox.relay AS r, outbox.undelivered_at($2::bigint) AS u LEFT JOIN outbox.webhook AS w ON w.webhook_id = u.destination_id
         WHERE r.relay_id = $1::integer AND (u.destination_id = r.relay_id OR outbox.relay_kind(r.options) = 'webhooks' AND w.name IS NOT NULL)
         ORDER BY w.name LIMIT 1)sql",
                                {std::to_string(relay.relay_id), id});
    return rows.empty() ? std::nullopt : rows.front().front();
}

Trace trace_for(const Relay &relay, const std::string &id)
{
    const auto rows = pg::query(standing, {id, std::to_string(relay.relay_id)});
    if (rows.empty()) // since it was found
        return {.relay = relay.name, .state = "gone", .detail = "it was parked, and has left a moment ago"};
    const pg::Row &row = rows.front();
    Trace trace{.relay = relay.name,
                .lane = row[0],
                .state = row[1],
                .since = row[9],
                .attempts = row[4],
                .next_attempt_at = row[5],
                .last_error = row[6] ? pg::Value(stats::visible_error(*row[6])) : std::nullopt,
                .claimed_at = row[7],
                .processed_at = row[8]};
    if (!trace.state) {
        trace.state = "left out";
        trace.detail = row[0] ? "it was there before the relay began" : "the relay's filter does not let it through";
    } else if (row[2]) {
        trace.detail = parked_detail(row);
    } else if (trace.state != "processed") {
        trace.detail = waiting_detail(id, relay, row);
    } else if (pg::Value undelivered = undelivered_detail(relay, id)) {
        trace.detail = std::move(undelivered);
    } else if (!parse_options(load_options(relay.relay_id)).transform.function.empty()) {
        trace.detail = "it was delivered, or the relay's transform has skipped it";
    } else {
        trace.detail = webhook::possible_drop(relay.relay_id, std::stoll(id));
    }
    return trace;
}

// The relay for webhooks has processed an event once it has queued its deliveries.
Trace trace_of(const webhook::PendingDelivery &delivery)
{
    return {.relay = delivery.relay,
            .lane = "0",
            .state = delivery.state,
            .since = delivery.since,
            .detail = delivery.detail,
            .attempts = std::to_string(delivery.attempts),
            .next_attempt_at = delivery.next_attempt_at,
            .last_error = delivery.last_error};
}

// No relay has seen it, for nobody can.
std::optional<Trace> trace_open(const std::string &id)
{
    const std::uint64_t xid = pg::call([&] { return U64FromFullTransactionId(log::open_writer({std::stoll(id)})); });
    if (xid == 0)
        return std::nullopt;
    const auto rows =
        pg::query("SELECT xact_start, format('the end of its transaction in process %s, which is %s', pid, state)"
                  "  FROM pg_stat_activity WHERE backend_xid = xid($1::xid8)"
                  " UNION ALL"
                  " SELECT prepared, format('COMMIT PREPARED %L', gid) FROM pg_prepared_xacts"
                  "  WHERE transaction = xid($1::xid8)",
                  {std::to_string(xid)});
    Trace trace{.state = "uncommitted", .detail = "the end of its transaction"};
    if (!rows.empty()) {
        trace.since = rows.front()[0];
        trace.detail = rows.front()[1];
    }
    return trace;
}

// Empty unless the log may have events that their UUIDs do not lead to.
std::string unrecorded_id_caveat()
{
    const pg::Value table = pg::query("SELECT outbox.table_without_ids()").front().front();
    if (!table)
        return {};
    return "; or it comes from a table with \"deduplicate\": false, such as " + *table +
           ", whose events only outbox.trace_entity() finds";
}

// Neither in the log nor parked.
Trace trace_absent(const std::optional<std::string> &id, const std::string &event_id)
{
    for (const pg::Row &row : pg::query("SELECT format('its time, %s', deliver_at) FROM outbox.scheduled_event "
                                        "WHERE event_id = $1::uuid LIMIT 1",
                                        {event_id}))
        return {.state = "scheduled", .detail = row.front()};
    const std::string caveat = unrecorded_id_caveat();
    // What follows goes by the time in the ID, which says nothing about the event of another node.
    if (log::is_in_citus_cluster())
        return {.state = "unknown", .detail = "this Citus node does not have it, but another may" + caveat};
    if (id) {
        if (const auto open = trace_open(*id))
            return *open;
        if (!pg::query("SELECT FROM outbox.slice WHERE highest_id >= $1::bigint LIMIT 1", {id}).empty())
            return {.state = "gone",
                    .detail = "the log does not go back that far, and no relay has it parked" + caveat};
    }
    return {.state = "unknown", .detail = "no transaction that has emitted it has committed" + caveat};
}

void trace(FunctionCallInfo fcinfo, const pg_uuid_t &event_id, const std::string &text, log::EventId known)
{
    const auto id = id_of(event_id, text, known);
    const auto found =
        !id ? std::vector<pg::Row>{}
            : pg::query("SELECT xid = pg_current_xact_id_if_assigned() FROM " EVENT " WHERE event_id = $2::uuid",
                        {id, text});
    const auto pending = webhook::pending_delivery(text, std::stoll(id.value_or("0")));
    if (found.empty())
        return put(fcinfo, pending ? trace_of(*pending) : trace_absent(id, text));
    if (found.front().front() == "t")
        return put(fcinfo, {.state = "uncommitted", .detail = "the end of this transaction"});
    std::vector<Relay> relays = load_relays();
    if (awaits_default_relay())
        relays.push_back({.relay_id = default_relay_id, .name = default_relay, .at_home = true});
    for (const Relay &relay : relays)
        put(fcinfo, pending && pending->relay == relay.name ? trace_of(*pending) : trace_for(relay, *id));
}

// Server regime. `known` counts only if it is positive.
Datum trace_first_argument(FunctionCallInfo fcinfo, log::EventId known)
{
    pg::require_preload();
    pg::compat::init_materialized_srf(fcinfo);
    const pg_uuid_t *event_id = PG_GETARG_UUID_P(0);
    const char *text = DatumGetCString(DirectFunctionCall1(uuid_out, UUIDPGetDatum(event_id)));
    pg::entry([&] { trace(fcinfo, *event_id, text, known); });
    return Datum{0};
}

} // namespace

} // namespace outbox::relay

Datum outbox_trace(PG_FUNCTION_ARGS)
{
    return outbox::relay::trace_first_argument(fcinfo, {});
}

Datum outbox_trace_relays(PG_FUNCTION_ARGS)
{
    return outbox::relay::trace_first_argument(fcinfo, {PG_GETARG_INT64(1)});
}
