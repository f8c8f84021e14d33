// The plans are made while the table is empty. Subqueries with LIMIT force an index probe per row, whatever the
// statistics.
#include "relay/webhook/delivery_table.hpp"

#include "log/utf8.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook/columns.hpp"

namespace outbox::webhook {

namespace {

constexpr std::size_t statement_bytes = 1 << 20;

#define HEAD_OF_KEY(column)                                                                                            \
    "(SELECT " column " FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND key_hash = c.key AND NOT dead "  \
    "ORDER BY id LIMIT 1)"
#define ROW_OF_CHANGE "(SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1)"

std::string in_utf8(const pg::Value &text)
{
    return std::string(pg::call([&] { return log::to_utf8(*text); }));
}

void insert(std::vector<Delivery> &deliveries)
{
    static pg::PreparedQuery statement(
        "INSERT INTO outbox.webhook_delivery (webhook_id, id, key_hash, attempts, dead, message_id, event_type, "
        "content_type, body, next_attempt_at)"
        " SELECT webhook, id, key, attempts, dead, message_id, event_type, content_type, body,"
        "        CASE WHEN due IS NOT NULL AND " HEAD_OF_KEY(
            "id") " IS NULL THEN due END"
                  "   FROM unnest($1::int8[], $2::int8[], $3::int8[], $4::int[], $5::bool[], $6::uuid[], $7::text[], "
                  "$8::text[], $9::text[], $10::timestamptz[])"
                  "        AS c (webhook, id, key, attempts, dead, message_id, event_type, content_type, body, due)");
    std::ranges::sort(deliveries, {}, &Delivery::id);
    std::set<std::pair<WebhookId, std::int64_t>> keys;
    Columns rows;
    std::size_t bytes = 0;
    for (const Delivery &each : deliveries) {
        const Content &content = *each.content;
        const bool first = !each.dead && keys.emplace(each.webhook, each.key).second;
        rows.add(each.webhook, each.id, each.key, each.attempts, each.dead, content.message_id,
                 relay::in_database(content.event_type), content.content_type,
                 pg::call([&] { return log::from_utf8(content.body); }), first ? each.next_attempt : WallTime{});
        if ((bytes += content.body.size()) > statement_bytes) {
            rows.run(statement);
            bytes = 0;
        }
    }
    rows.run(statement);
}

} // namespace

void write_deliveries(Changes &changes)
{
    static pg::PreparedQuery erase("DELETE FROM outbox.webhook_delivery WHERE ctid = ANY (ARRAY("
                                   "SELECT " ROW_OF_CHANGE " FROM unnest($1::int8[], $2::int8[]) AS c (webhook, id)))");
    static pg::PreparedQuery update(
        "UPDATE outbox.webhook_delivery AS d SET attempts = c.attempts, dead = c.dead,"
        "       next_attempt_at = CASE WHEN NOT c.dead AND c.id = " HEAD_OF_KEY(
            "id") " THEN due END"
                  "  FROM unnest($1::int8[], $2::int8[], $3::int8[], $4::int[], $5::bool[], $6::timestamptz[])"
                  "       AS c (webhook, id, key, attempts, dead, due), LATERAL " ROW_OF_CHANGE
                  " AS found WHERE d.ctid = found.ctid");
    static pg::PreparedQuery schedule(
        "UPDATE outbox.webhook_delivery SET next_attempt_at = now() WHERE next_attempt_at IS NULL AND ctid = ANY "
        "(ARRAY("
        "SELECT " HEAD_OF_KEY(
            "ctid") " FROM (SELECT DISTINCT * FROM unnest($1::int8[], $2::int8[])) AS c (webhook, key)))");
    Columns rows;
    Columns keys;
    for (const Delivery &each : changes.deleted) {
        rows.add(each.webhook, each.id);
        keys.add(each.webhook, each.key);
    }
    rows.run(erase);
    for (const Delivery &each : changes.updated) {
        rows.add(each.webhook, each.id, each.key, each.attempts, each.dead, each.next_attempt);
        keys.add(each.webhook, each.key);
    }
    rows.run(update);
    keys.run(schedule);
    insert(changes.inserted);
}

void load_deliveries(Scheduler &scheduler)
{
    static pg::PreparedQuery select(R"sql(
        WITH keys AS (SELECT key_hash FROM outbox.webhook_delivery
                       WHERE webhook_id = $1::int8 AND next_attempt_at <= now() AND key_hash <> ALL ($2::int8[])
                       ORDER BY next_attempt_at LIMIT $3::int)
        SELECT id, key_hash, attempts, message_id, event_type, content_type, body
          FROM (SELECT d.*, sum(octet_length(body)) OVER (ORDER BY id) - octet_length(body) AS bytes_before
                  FROM keys, LATERAL (SELECT * FROM outbox.webhook_delivery
                                       WHERE webhook_id = $1::int8 AND key_hash = keys.key_hash AND NOT dead
                                       ORDER BY id LIMIT (SELECT $3::int / count(*) FROM keys)) AS d) AS due
         WHERE bytes_before < 1000000 ORDER BY id)sql");
    static pg::PreparedQuery next(R"sql(
        SELECT extract(epoch FROM next_attempt_at) FROM outbox.webhook_delivery
         WHERE webhook_id = $1::int8 AND next_attempt_at IS NOT NULL AND key_hash <> ALL ($2::int8[])
         ORDER BY next_attempt_at LIMIT 1)sql");
    constexpr int rows_per_request = 32;
    const Endpoint &endpoint = scheduler.take_hungry();
    const WebhookId id = endpoint.config.id;
    std::set<std::int64_t> keys;
    pg::ArrayLiteral in_memory;
    for (const Delivery &delivery : endpoint.queue)
        if (keys.insert(delivery.key).second)
            in_memory.add(std::to_string(delivery.key));
    const int limit = endpoint.window * (scheduler.memory_is_tight() || endpoint.failures > 0 ? 1 : rows_per_request);

    std::vector<Delivery> deliveries;
    for (const pg::Row &row : select({std::to_string(id), in_memory.text(), std::to_string(limit)}))
        deliveries.push_back(
            {.webhook = id,
             .id = std::stoll(*row[0]),
             .key = std::stoll(*row[1]),
             .content = std::make_shared<Content>(Content{*row[3], in_utf8(row[4]), *row[5], in_utf8(row[6])}),
             .attempts = std::stoi(*row[2]),
             .stored = true});
    if (!deliveries.empty())
        return scheduler.loaded(id, std::move(deliveries), {});
    const auto later = next({std::to_string(id), in_memory.text()});
    scheduler.loaded(id, {}, later.empty() ? WallTime::max() : time_of(later.front().front()));
}

void retry_deliveries(WebhookId id)
{
    static pg::PreparedQuery update(R"sql(
        UPDATE outbox.webhook_delivery AS d SET attempts = 0, next_attempt_at = CASE WHEN is_head THEN d.queued_at END
          FROM (SELECT ctid, attempts, next_attempt_at, id = min(id) OVER (PARTITION BY key_hash) AS is_head
                  FROM outbox.webhook_delivery WHERE webhook_id = $1::int8 AND NOT dead) AS c
         WHERE d.ctid = c.ctid AND (c.attempts > 0 OR c.next_attempt_at > now() OR is_head = (c.next_attempt_at IS NULL)))sql");
    update({std::to_string(id)});
}

} // namespace outbox::webhook
