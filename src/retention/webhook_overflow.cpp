#include "retention/webhook_overflow.hpp"

#include "pg/typed_query.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

namespace outbox::retention {

namespace {

// Whether the disk has room for these events of a slice. An aborted copy would use up the space that the truncation
// of other slices needs. But a few events must not keep a whole slice on a full disk, so they may take up to
// `allowance` bytes of the reserve.
bool has_room_for(std::int64_t first, std::int64_t last, std::int64_t &allowance)
{
    // Their uncompressed size if that is more than half of the free space. A disk with plenty is not worth measuring.
    static pg::Query<std::int64_t> select(R"sql(
        SELECT coalesce(CASE WHEN free < 2 ^ 32 THEN (SELECT sum(pg_column_size(events)) FROM outbox.overflow_of($1, $2)
                                                      HAVING sum(pg_column_size(events)) > free / 2) END, 0)
          FROM outbox.free_disk_space('outbox.webhook_overflow') AS free)sql");
    relay::in_transaction("measuring events for webhooks", [&] {
        allowance -= std::get<0>(select({first, last}).at(0));
    });
    return allowance >= 0;
}

} // namespace

bool copy_to_overflow(int slice)
{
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
    std::int64_t allowance = 2 << 20;
    Id first;
    for (Id last = 0;;) {
        relay::in_transaction("looking for events that webhooks need", [&] {
            std::tie(first, last) = next_range({slice, *last + 1}).at(0);
        });
        if (!first || !last)
            return true;
        if (relay::stop_requested() || !has_room_for(*first, *last, allowance))
            return false;
        worker::with_disk_reserve(worker::DiskNeed::truncation, [&] {
            relay::in_transaction("keeping events for webhooks", [&] { copy({first, last}); });
        });
    }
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

// VACUUM does not shrink indexes, and does not come back for the last few dead rows. CLUSTER rewrites an empty table in
// a moment. Unlike TRUNCATE, it keeps the rows that a running dump still sees, and is not sent to logical subscribers.
void shrink_webhook_tables(std::chrono::milliseconds rest)
{
    for (const std::string name : {"webhook_overflow", "webhook_deferred", "webhook_delivery"})
        relay::in_transaction("shrinking the tables of webhooks", [&] {
            const std::string table = "outbox." + name;
            const std::string is_hollow =
                "SELECT WHERE pg_total_relation_size($1::regclass) > 512 * 1024 AND NOT EXISTS (TABLE " + table + ")";
            if (worker::notes::find("shrunk " + name) || pg::select<>(is_hollow, {table}).empty())
                return;
            pg::query("LOCK " + table + " NOWAIT");
            pg::query(("CLUSTER " + table).append(" USING ").append(name).append("_pkey"));
            worker::notes::add("shrunk " + name, rest);
        });
}

} // namespace outbox::retention
