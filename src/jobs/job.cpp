#include "jobs/job.hpp"

#include "pg/json_options.hpp"
#include "relay/message/audience.hpp"
#include "relay/store/relay_table.hpp"
#include "worker/registry.hpp"

#include <climits>

namespace outbox::jobs {

Receiver::Receiver(int relay_id, WebhookId webhook_id) : relay_id_(relay_id), webhook_id_(webhook_id)
{
    const auto rows =
        webhook_id_ ? pg::select<std::string>("SELECT options FROM outbox.webhook WHERE webhook_id = $1", {webhook_id_})
                    : pg::select<std::string>("SELECT options FROM outbox.relay WHERE relay_id = $1", {relay_id_});
    if (rows.empty())
        throw pg::Error(webhook_id_ ? "webhook was dropped" : "relay was dropped", ERRCODE_UNDEFINED_OBJECT);
    const auto given = pg::options_of_json(std::get<0>(rows.front()));
    options_ =
        webhook_id_ ? webhook::parse_options(given) : webhook::Options{.filter = relay::parse_options(given).filter};
}

Receiver Receiver::named(const pg::Value &relay, const pg::Value &webhook)
{
    const std::string name = relay.value_or(webhook ? relay::webhook_relay : relay::default_relay);
    const bool names_webhook =
        !pg::query("SELECT name FROM outbox.webhook WHERE name = $1 EXCEPT SELECT name FROM outbox.relay", {relay})
             .empty();
    if (names_webhook || webhook.has_value() != (name == relay::webhook_relay))
        throw pg::Error("a job needs exactly one relay or one webhook", ERRCODE_INVALID_PARAMETER_VALUE,
                        R"(For a webhook, use the relay "outbox.webhooks" with the option "webhook".)");
    const auto rows = pg::select<WebhookId>("SELECT webhook_id FROM outbox.webhook WHERE name = $1", {webhook});
    if (webhook && rows.empty())
        throw pg::Error("webhook \"" + *webhook + "\" does not exist", ERRCODE_UNDEFINED_OBJECT,
                        "outbox.webhooks lists the webhooks.");
    if (name == relay::default_relay)
        relay::ensure_default_relay();
    const int relay_id = relay::find_relay(name);
    if (const auto found = relay::load_relay(relay_id); !found || !found->is_dormant)
        return {relay_id, webhook ? std::get<0>(rows.front()) : std::nullopt};
    const auto others =
        pg::select<int, WebhookId>("SELECT relay_id, webhook_id FROM outbox.relay"
                                   "  LEFT JOIN outbox.webhook ON outbox.relay_kind(relay.options) = 'webhooks'"
                                   " WHERE relay_id <> $1 LIMIT 2",
                                   {relay_id});
    if (relay || others.size() != 1)
        throw pg::Error("relay \"default\" is unused, so it would not deliver the job's events",
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        R"(Name a receiver with the option "relay" or "webhook".)");
    return {std::get<0>(others.front()), std::get<1>(others.front())};
}

bool Receiver::accepts(const log::EventView &event) const
{
    const auto webhook = relay::integer_header(event, relay::to_webhook_header);
    return wants(event) && relay::is_for_relay(event, relay_id_) && (!webhook || webhook == webhook_id_);
}

std::string Receiver::address() const
{
    const auto member = [](std::string_view name, std::int64_t id) {
        return std::string("\"").append(name) + "\":" + std::to_string(id);
    };
    const std::string to_relay = member(relay::to_relay_header, relay_id_);
    return webhook_id_ ? to_relay + "," + member(relay::to_webhook_header, *webhook_id_) : to_relay;
}

// The ORDER BY asks for a plain index scan. A bitmap scan would not mark the entries of delivered rows as dead, and
// would read them all again at each call.
bool Receiver::has_settled(std::uint64_t xid, log::EventId id) const
{
    static pg::Query<> unsettled(R"sql(
        SELECT FROM outbox.relay, generate_series(0, lanes - 1) AS lane
         WHERE relay_id = $1 AND outbox.state_of(relay_id, lane::int2, $2, $3::xid8) <> 'processed'
         UNION ALL
        (SELECT FROM outbox.webhook_delivery WHERE webhook_id = $4 AND next_attempt_at IS NOT NULL AND attempts = 0
            AND coalesce(event_number, id) <= $2
          ORDER BY next_attempt_at LIMIT 1)
         LIMIT 1)sql");
    static pg::Query<> deferred(
        "SELECT FROM outbox.webhook_deferred WHERE webhook_id = $1 AND lowest_id <= $2 ORDER BY page LIMIT 1");
    return unsettled({relay_id_, id.value, std::to_string(xid), webhook_id_}).empty() &&
           (!webhook_id_ || deferred({webhook_id_, id.value}).empty());
}

bool Receiver::is_paused() const
{
    static pg::Query<> select(R"sql(
        SELECT FROM outbox.destination_state
         WHERE (kind = 'relay' AND id = $1 OR kind = 'webhook' AND id = $2) AND (paused OR restored))sql");
    return !select({relay_id_, webhook_id_}).empty();
}

// A job keeps a webhook's backlog short, because live events wait behind it. A relay has no such limit. But it
// parks what it cannot deliver, and a job that went on would copy all its events to outbox.parked.
int Receiver::room(JobId job_id) const
{
    if (webhook_id_)
        return std::clamp(options_.max_backlog / 2, 1, options_.max_queue()) -
               pg::select_value<int>("SELECT coalesce(max(least(backlog + deferred, 1e9)), 0)::int FROM "
                                     "outbox.webhook_state WHERE webhook_id = $1",
                                     {webhook_id_});
    static pg::Query<> many_failed(
        "SELECT FROM outbox.parked WHERE relay_id = $1 AND"
        " $2::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay') OFFSET $3 - 1 LIMIT 1");
    constexpr int parked_that_stop_a_job = 25; // a few bad rows must not
    return many_failed({relay_id_, job_id, parked_that_stop_a_job}).empty() ? INT_MAX : 0;
}

Job load_job(JobId id)
{
    static pg::Query<std::string, int, WebhookId, Oid, Oid, std::string, pg::Value, pg::Value, pg::Value> select(R"sql(
        SELECT options, relay_id, webhook_id, coalesce(target, 0), coalesce(owner, 0), coalesce(options ->> 'where', 'true'),
               scan_key, scan_after, scan_last
          FROM outbox.job WHERE job_id = $1)sql");
    const auto [json, relay_id, webhook_id, table, owner, filter, key, after, last] = select({id}).at(0);
    const auto given = pg::options_of_json(json);
    const Options options = OidIsValid(table) ? parse_backfill_options(given) : parse_replay_options(given);
    return {id, options, {relay_id, webhook_id}, table, owner, filter, key, after, last};
}

void save_progress(const Job &job, const Progress &progress)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.job
           SET scan_key = $2, scan_after = $3, scan_last = $4, done = done + $5, emitted = emitted + $6, detail = NULL,
               state = $7, finished_at = CASE $7 WHEN 'done' THEN clock_timestamp() END
         WHERE job_id = (SELECT job_id FROM outbox.job WHERE job_id = $1 AND state = 'running' FOR UPDATE SKIP LOCKED)
        RETURNING 1)sql");
    if (update({job.id, job.key, job.after, job.last, progress.scanned, progress.emitted,
                progress.finished ? "done" : "running"})
            .empty())
        throw pg::Error("job is being cancelled", ERRCODE_LOCK_NOT_AVAILABLE);
}

} // namespace outbox::jobs
