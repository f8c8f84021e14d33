#include "retention/webhook_overflow.hpp"

#include "pg/typed_query.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/worker.hpp"

namespace outbox::retention {

// A full disk must not keep the other slices from being truncated, which makes room for this one.
bool copy_to_overflow(int slice)
try {
    using Id = std::optional<std::int64_t>;
    // Each range starts at an ID that a webhook may need, so a slice that none needs costs one query.
    static pg::Query<Id, Id> next_range(R"sql(
        SELECT min(id), max(id)
          FROM (SELECT least((SELECT min(greatest(lowest_id, $2)) FROM outbox.webhook_deferred WHERE highest_id >= $2),
                             (SELECT min(event_number) FROM outbox.webhook_delivery WHERE event_number >= $2))) AS needs (first_id),
               LATERAL (SELECT id FROM outbox.event WHERE slice = $1::smallint AND id >= first_id ORDER BY id LIMIT 10000) AS e)sql");
    // The lock waits for the drop of the last webhook, which empties the table.
    static pg::Query<> copy(R"sql(
        LOCK outbox.webhook IN ROW EXCLUSIVE MODE;
        INSERT INTO outbox.webhook_overflow SELECT * FROM outbox.overflow_of($1, $2))sql");
    for (Id last = 0; last;) {
        if (relay::stop_requested())
            return false;
        relay::in_transaction("keeping events for webhooks", [&] {
            Id first;
            std::tie(first, last) = next_range({slice, *last + 1}).at(0);
            if (first)
                copy({first, last});
        });
    }
    return true;
} catch (const pg::Error &error) {
    if (!worker::is_disk_full(error))
        throw;
    return false;
}

// Only their worker changes pending deliveries. A later sweep then frees the events.
// A restore loads the tables in any order, so nothing is swept until a user's call has resumed the relay for webhooks.
void tend_overflow()
{
    relay::in_transaction("removing events that webhooks have passed", [] {
        if (pg::select<>(R"sql(
                SELECT FROM outbox.relay JOIN outbox.installation USING (log_id)
                 WHERE outbox.relay_kind(options) = 'webhooks' AND EXISTS (SELECT FROM outbox.webhook_overflow))sql")
                .empty())
            return;
        pg::query("SELECT outbox.sweep_overflow()");
        pg::query(R"sql(
            WITH asked AS (INSERT INTO outbox.webhook_change (webhook_id, retry, drop_through)
                           SELECT webhook_id, false, last_id FROM outbox.overflow_above(1)
                           EXCEPT
                           SELECT webhook_id, retry, drop_through FROM outbox.webhook_change RETURNING 1)
            SELECT outbox.wake_workers() FROM asked LIMIT 1)sql");
    });
}

// VACUUM shrinks a table, but not its indexes. Those of an empty table are rebuilt in a moment.
void shrink_webhook_tables()
{
    constexpr const char *is_hollow =
        "SELECT WHERE pg_relation_size($1::regclass) = 0 AND pg_indexes_size($1::regclass) > 256 * 1024";
    for (const std::string table : {"outbox.webhook_overflow", "outbox.webhook_deferred", "outbox.webhook_delivery"})
        relay::in_transaction("shrinking the tables of webhooks", [&] {
            if (pg::select<>(is_hollow, {table}).empty())
                return;
            pg::query("LOCK " + table + " NOWAIT");
            pg::query("REINDEX TABLE " + table);
        });
}

} // namespace outbox::retention
