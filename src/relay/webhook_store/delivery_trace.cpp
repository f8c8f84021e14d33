#include "relay/webhook_store/delivery_trace.hpp"

#include "pg/typed_query.hpp"
#include "relay/store/relay_table.hpp"

namespace outbox::webhook {

namespace {

// A delivery's id is never below that of its event. Each alternative of the WHERE clause has an index.
constexpr const char *find_delivery = R"sql(
    SELECT r.name, CASE WHEN d.dead THEN 'dead' ELSE 'parked' END, d.queued_at,
           concat(CASE WHEN d.dead THEN 'a call of outbox.resend() or outbox.discard_dead()'
                       ELSE outbox.webhook_waits_for(w.state, CASE WHEN d.next_attempt_at IS NULL THEN 'an earlier event of its key'
                                                                   WHEN d.attempts > 0 OR w.backoff_until IS NOT NULL THEN 'its next attempt'
                                                                   ELSE 'its turn' END) END,
                  ' (webhook "', w.name, '"', ', and ' || nullif(count(*) OVER () - 1, 0) || ' more', ')'),
           d.attempts,
           CASE WHEN d.next_attempt_at IS NOT NULL AND w.state IN ('active', 'failing') THEN greatest(d.next_attempt_at, w.backoff_until) END,
           coalesce((SELECT error FROM outbox.webhook_attempt AS a
                      WHERE a.webhook_id = d.webhook_id AND a.message_id = d.message_id ORDER BY finished_at DESC LIMIT 1),
                    CASE WHEN w.state IN ('failing', 'disabled') THEN w.last_error END)
      FROM outbox.webhook_delivery AS d JOIN outbox.webhooks AS w USING (webhook_id), r
     WHERE d.dead AND d.message_id = $1::uuid OR d.dead AND d.event_id = $1::uuid
        OR NOT d.dead AND d.id >= $2 AND $1::uuid IN (d.message_id, d.event_id)
     ORDER BY d.dead DESC, d.attempts DESC, w.name, d.id LIMIT 1)sql";

constexpr const char *find_drops = R"sql(
    SELECT format(CASE WHEN w.dropped_at >= e.created_at THEN 'webhook "%s" has dropped events since, and this may be one of them'
                       ELSE 'webhook "%s" has a transform, which may have skipped it' END, w.name)
      FROM r, outbox.event AS e, outbox.webhooks AS w
     WHERE r.relay_id = $1 AND e.id = $2 AND w.webhook_id < e.id AND (w.dropped_at >= e.created_at OR w.options ? 'transform')
       AND (w.workspace_id IS NULL OR w.workspace_id = e.workspace_id) AND (w.project_id IS NULL OR w.project_id = e.project_id)
     ORDER BY w.dropped_at >= e.created_at IS NOT TRUE, w.name LIMIT 1)sql";

constexpr const char *find_deferred = R"sql(
    SELECT r.name, d.queued_at, format('%s (webhook "%s")', outbox.webhook_waits_for(w.state, 'its turn'), w.name)
      FROM r, outbox.webhook_deferred AS d JOIN outbox.webhooks AS w USING (webhook_id)
     WHERE $1 BETWEEN d.lowest_id AND d.highest_id AND $1 = ANY (d.ids) ORDER BY w.name LIMIT 1)sql";

// Runs a query in which `r` is the relay for webhooks.
template <typename... Columns>
std::vector<std::tuple<Columns...>> with_relay(const std::string &query, const pg::Arguments &arguments)
{
    return pg::select<Columns...>(
        "WITH r AS (SELECT * FROM outbox.relay WHERE " + is_kind(relay::RelayKind::webhooks) + ")" + query, arguments);
}

} // namespace

std::optional<PendingDelivery> pending_delivery(const std::string &event_id, std::int64_t id)
{
    using Text = std::string;
    for (const auto &[relay, state, since, detail, attempts, next_attempt_at, last_error] :
         with_relay<Text, Text, Text, Text, int, pg::Value, pg::Value>(find_delivery, {event_id, id}))
        return PendingDelivery{relay, state, since, detail, attempts, next_attempt_at, last_error};
    for (const auto &[relay, since, detail] : with_relay<Text, Text, Text>(find_deferred, {id}))
        return PendingDelivery{relay, "parked", since, detail, 0};
    return std::nullopt;
}

pg::Value possible_drop(int relay_id, std::int64_t id)
{
    const auto rows = with_relay<pg::Value>(find_drops, {relay_id, id});
    return rows.empty() ? std::nullopt : std::get<0>(rows.front());
}

} // namespace outbox::webhook
