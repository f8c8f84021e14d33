#include "relay/webhook/endpoint_table.hpp"

#include "pg/encoding.hpp"
#include "pg/json_options.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook/columns.hpp"
#include "relay/webhook/delivery_table.hpp"

extern "C" {
#include "utils/builtins.h"
}

namespace outbox::webhook {

namespace {

std::string from_hex(const pg::Value &hex)
{
    std::string bytes(hex ? hex->size() / 2 : 0, '\0');
    if (hex)
        pg::call([&] { hex_decode(hex->data(), hex->size(), bytes.data()); });
    return bytes;
}

std::string printable(std::string bytes)
{
    std::ranges::replace(bytes, '\0', '?');
    return relay::in_database(std::move(bytes));
}

void load_endpoint(Router &router, const std::string &id)
{
    static pg::PreparedQuery select(R"sql(
        SELECT url, options, encode(secret, 'hex'), encode(old_secret, 'hex'), extract(epoch FROM old_secret_until),
               paused_at IS NOT NULL OR log_id <> (SELECT log_id FROM outbox.installation),
               last_id, backlog, dead, delivered, failed, dropped,
               extract(epoch FROM failing_since), extract(epoch FROM disabled_at), extract(epoch FROM not_before)
          FROM outbox.webhook LEFT JOIN outbox.webhook_state USING (webhook_id) WHERE webhook_id = $1::int8)sql");
    static pg::PreparedQuery erase(R"sql(
        DELETE FROM outbox.webhook_delivery WHERE webhook_id = $1::int8 AND dead;
        DELETE FROM outbox.webhook_delivery WHERE webhook_id = $1::int8 AND NOT dead;
        DELETE FROM outbox.webhook_attempt WHERE webhook_id = $1::int8;
        DELETE FROM outbox.webhook_state WHERE webhook_id = $1::int8)sql");
    const auto rows = select({id});
    if (rows.empty()) {
        erase({id});
        return router.remove(std::stoll(id));
    }
    const pg::Row &row = rows.front();
    const auto count = [&](int column) { return std::stoll(row[column].value_or("0")); };
    router.configure({std::stoll(id), pg::utf8(*row[0]), webhook::parse_options(relay::options_of_json(*row[1])),
                      from_hex(row[2]), from_hex(row[3]), time_of(row[4]), row[5] == "t"},
                     {count(6), count(7), count(8), count(9), count(10), count(11), time_of(row[12]), time_of(row[13]),
                      time_of(row[14])});
}

void write_attempts(const Changes &changes)
{
    static pg::PreparedQuery upsert(R"sql(
        INSERT INTO outbox.webhook_attempt (webhook_id, slot, message_id, event_type, finished_at, status, duration, error, response)
        SELECT webhook, slot, message_id, event_type, at, nullif(status, 0), duration * interval '1 microsecond', nullif(error, ''), response
          FROM unnest($1::int8[], $2::int[], $3::uuid[], $4::text[], $5::timestamptz[], $6::int[], $7::int8[], $8::text[], $9::text[])
               AS c (webhook, slot, message_id, event_type, at, status, duration, error, response)
            ON CONFLICT (webhook_id, slot) DO UPDATE
           SET message_id = excluded.message_id, event_type = excluded.event_type, finished_at = excluded.finished_at,
               status = excluded.status, duration = excluded.duration, error = excluded.error, response = excluded.response)sql");
    Columns rows;
    for (const auto &[place, attempt] : changes.attempts) {
        const transport::HttpResponse &response = attempt.response;
        const bool bad_status = response.error.empty() && !response.succeeded();
        rows.add(place.first, place.second, attempt.message_id, printable(attempt.event_type), attempt.at,
                 response.status, response.duration.count(),
                 bad_status ? "HTTP status " + std::to_string(response.status) : printable(response.error),
                 printable(response.excerpt));
    }
    rows.run(upsert);
}

void announce_disabled(WebhookId id)
{
    for (const pg::Row &row : pg::query(R"sql(
            SELECT name, last_error,
                   outbox.emit('outbox.webhook.disabled', jsonb_build_object('name', name, 'error', last_error), 'outbox.webhook', name,
                               workspace_id => workspace_id, project_id => project_id, initiator_type => 'SYSTEM.OUTBOX')
              FROM outbox.webhooks WHERE webhook_id = $1::int8)sql",
                                        {std::to_string(id)}))
        pg::call([&] {
            ereport(
                WARNING,
                errmsg("outbox_relay: webhook \"%s\" was disabled: %s", row[0]->c_str(), row[1] ? row[1]->c_str() : ""),
                errhint("Fix the endpoint, and then call outbox.resume_webhook()."));
        });
}

} // namespace

void load_all_endpoints(Router &router)
{
    for (const pg::Row &row :
         pg::query("SELECT webhook_id FROM outbox.webhook UNION SELECT webhook_id FROM outbox.webhook_state"))
        load_endpoint(router, *row[0]);
}

bool endpoints_changed()
{
    static pg::PreparedQuery select("SELECT FROM outbox.webhook_change LIMIT 1");
    return !select({}).empty();
}

void load_changed_endpoints(Router &router)
{
    static pg::PreparedQuery take(R"sql(
        WITH taken AS (DELETE FROM outbox.webhook_change RETURNING *) SELECT webhook_id, bool_or(retry) FROM taken GROUP BY 1)sql");
    static pg::PreparedQuery recount(R"sql(
        UPDATE outbox.webhook_state
           SET backlog = (SELECT count(*) FROM outbox.webhook_delivery WHERE webhook_id = $1::int8 AND NOT dead),
               dead = (SELECT count(*) FROM outbox.webhook_delivery WHERE webhook_id = $1::int8 AND dead)
         WHERE webhook_id = $1::int8)sql");
    static pg::PreparedQuery enable(R"sql(
        UPDATE outbox.webhook_state SET failing_since = NULL, disabled_at = NULL, not_before = NULL, dropped_at = NULL
         WHERE webhook_id = $1::int8)sql");
    for (const pg::Row &row : take({})) {
        if (row[1] == "t") {
            enable({row[0]});
            retry_deliveries(std::stoll(*row[0]));
        }
        recount({row[0]});
        load_endpoint(router, *row[0]);
    }
}

void write_endpoints(const Changes &changes, const Scheduler::Endpoints &endpoints)
{
    static pg::PreparedQuery upsert(R"sql(
        INSERT INTO outbox.webhook_state AS s
               (webhook_id, last_id, backlog, dead, delivered, failed, dropped, failing_since, disabled_at, not_before, dropped_at)
        SELECT *, CASE WHEN dropped > 0 THEN now() END
          FROM unnest($1::int8[], $2::int8[], $3::int8[], $4::int8[], $5::int8[], $6::int8[], $7::int8[],
                      $8::timestamptz[], $9::timestamptz[], $10::timestamptz[]) AS c (id, last_id, backlog, dead, delivered, failed, dropped)
            ON CONFLICT (webhook_id) DO UPDATE
           SET last_id = excluded.last_id, backlog = excluded.backlog, dead = excluded.dead, delivered = excluded.delivered,
               failed = excluded.failed, dropped = excluded.dropped, failing_since = excluded.failing_since,
               disabled_at = excluded.disabled_at, not_before = excluded.not_before,
               dropped_at = CASE WHEN excluded.dropped > s.dropped THEN now() ELSE s.dropped_at END)sql");
    Columns rows;
    for (const WebhookId id : changes.touched) {
        const State &state = endpoints.at(id).state;
        rows.add(id, state.last_id, state.backlog, state.dead, state.delivered, state.failed, state.dropped,
                 state.failing_since, state.disabled_at, state.not_before);
    }
    rows.run(upsert);
    write_attempts(changes);
    for (const WebhookId id : changes.disabled)
        announce_disabled(id);
}

} // namespace outbox::webhook
