#include "inbox/inbox_store.hpp"

#include "base/failure_policy.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::inbox {

// Scalar subqueries probe the index for each row. EXISTS could be planned as a hash of the whole table.
std::vector<InboxStore::Known> InboxStore::look_up(std::span<const InboxItem> items) const
{
    static pg::Query<std::optional<bool>, std::optional<bool>> select(R"sql(
        SELECT (SELECT true FROM outbox.inbox_seen WHERE inbox_id = $1 AND message_id = m.id),
               (SELECT true FROM outbox.inbox_parked
                 WHERE inbox_id = $1 AND key_hash = m.key AND (state = 'parked' OR $4) LIMIT 1)
          FROM unnest($2, $3) WITH ORDINALITY AS m (id, key, place) ORDER BY place)sql");
    std::vector<std::string_view> ids;
    std::vector<KeyHash> keys;
    for (const InboxItem &item : items) {
        ids.emplace_back(item.id);
        keys.push_back(item.key_hash);
    }
    std::vector<Known> known;
    for (const auto &[seen, key_is_held] : select({inbox_, ids, keys, dead_blocks_}))
        known.push_back({seen.has_value(), key_is_held.has_value()});
    return known;
}

void InboxStore::mark_seen(const std::vector<std::string_view> &ids) const
{
    static pg::Query<> insert("INSERT INTO outbox.inbox_seen (inbox_id, message_id) SELECT $1, unnest($2)");
    if (!ids.empty())
        insert({inbox_, ids});
}

void InboxStore::park(const InboxItem &item) const
{
    static pg::Query<std::int64_t> insert(R"sql(
        INSERT INTO outbox.inbox_parked (id, inbox_id, message_id, event, key_hash, depth, body, properties, next_attempt_at)
        SELECT greatest(max(id) + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint), $1,
               coalesce(nullif($2, ''), nullif($7, '')::jsonb ->> 'message_id'), nullif($3, '')::jsonb, $4, $5,
               nullif($6, '')::bytea, nullif($7, '')::jsonb, CASE WHEN $4 IS NULL THEN now() END
          FROM outbox.inbox_parked RETURNING id)sql");
    const auto [row] =
        insert({inbox_, item.id, item.envelope, item.key_hash, item.depth, item.raw.body, item.raw.properties}).at(0);
    if (item.failure)
        charge(row, item.key_hash, *item.failure);
    else
        schedule_head(item.key_hash);
}

std::optional<InboxStore::Parked> InboxStore::next_due() const
{
    static pg::Query<std::int64_t, pg::Value, KeyHash, pg::Value, int, pg::Value, pg::Value> select(R"sql(
        SELECT id, message_id, key_hash, event, depth, body, properties FROM outbox.inbox_parked
         WHERE inbox_id = $1 AND next_attempt_at <= now() ORDER BY next_attempt_at, id LIMIT 1)sql");
    const auto rows = select({inbox_});
    if (rows.empty())
        return std::nullopt;
    const auto &[row, id, key_hash, event, depth, body, properties] = rows.front();
    return Parked{row,
                  {.kind = event ? InboxItem::Kind::event : InboxItem::Kind::invalid,
                   .id = id.value_or(""),
                   .key_hash = key_hash,
                   .envelope = event.value_or(""),
                   .depth = depth,
                   .raw = {body.value_or(""), properties.value_or("{}")}}};
}

std::optional<std::chrono::milliseconds> InboxStore::time_to_next_attempt() const
{
    static pg::Query<std::optional<std::int64_t>> select(R"sql(
        SELECT ceil(extract(epoch FROM min(next_attempt_at) - clock_timestamp()) * 1000)::bigint
          FROM outbox.inbox_parked WHERE inbox_id = $1 AND next_attempt_at IS NOT NULL)sql");
    const auto [wait] = select({inbox_}).at(0);
    return wait ? std::optional(std::chrono::milliseconds(*wait)) : std::nullopt;
}

void InboxStore::remove(const Parked &parked) const
{
    static pg::Query<> erase("DELETE FROM outbox.inbox_parked WHERE inbox_id = $1 AND id = $2");
    erase({inbox_, parked.row});
    schedule_head(parked.item.key_hash);
}

void InboxStore::charge(std::int64_t row, KeyHash key_hash, const relay::HandlerFailure &failure) const
{
    static pg::Query<int> count(R"sql(
        UPDATE outbox.inbox_parked SET attempts = attempts + 1, last_error = $3, failed_at = clock_timestamp()
         WHERE inbox_id = $1 AND id = $2 RETURNING attempts)sql");
    static pg::Query<> retry(R"sql(
        UPDATE outbox.inbox_parked SET state = 'parked', next_attempt_at = failed_at + $3 * interval '1 second'
         WHERE inbox_id = $1 AND id = $2)sql");
    static pg::Query<> give_up(
        "UPDATE outbox.inbox_parked SET state = 'dead', next_attempt_at = NULL WHERE inbox_id = $1 AND id = $2");
    for (const auto &[attempts] : count({inbox_, row, relay::in_database(failure.error)}))
        if (failure.permanent || attempts >= max_attempts_)
            give_up({inbox_, row});
        else
            retry({inbox_, row, retry_delay(attempts).count()});
    schedule_head(key_hash);
}

void InboxStore::schedule_head(KeyHash key_hash) const
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.inbox_parked SET next_attempt_at = now()
         WHERE inbox_id = $1 AND state = 'parked' AND next_attempt_at IS NULL
           AND id = (SELECT id FROM outbox.inbox_parked
                      WHERE inbox_id = $1 AND key_hash = $2 AND (state = 'parked' OR $3)
                      ORDER BY id LIMIT 1))sql");
    if (key_hash)
        update({inbox_, key_hash, dead_blocks_});
}

void InboxStore::reschedule() const
{
    pg::change(R"sql(
        UPDATE outbox.inbox_parked SET next_attempt_at = CASE WHEN next_attempt_at IS NULL THEN now() END
         WHERE ctid = ANY (ARRAY(
               SELECT ctid FROM (SELECT ctid, state, next_attempt_at IS NOT NULL AS scheduled,
                                        key_hash IS NULL OR id = min(id) OVER (PARTITION BY key_hash) AS is_head
                                   FROM outbox.inbox_parked WHERE inbox_id = $1 AND (state = 'parked' OR $2)) AS p
                WHERE state = 'parked' AND scheduled <> is_head)))sql",
               {inbox_, dead_blocks_});
}

std::size_t InboxStore::count_parked() const
{
    return pg::select_value<std::int64_t>(
        "SELECT count(*) FROM outbox.inbox_parked WHERE inbox_id = $1 AND state = 'parked'", {inbox_});
}

bool InboxStore::awaits_first_attempt() const
{
    static pg::Query<> select(
        "SELECT FROM outbox.inbox_parked WHERE inbox_id = $1 AND next_attempt_at IS NOT NULL AND attempts = 0 LIMIT 1");
    return !select({inbox_}).empty();
}

bool InboxStore::expire_seen(int seconds) const
{
    constexpr int page = 5000; // more than a batch adds
    return page == pg::change(R"sql(
        DELETE FROM outbox.inbox_seen WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM outbox.inbox_seen WHERE inbox_id = $1 AND seen_at < now() - $2 * interval '1 second'
             ORDER BY seen_at LIMIT $3)))sql",
                              {inbox_, seconds, page});
}

void InboxStore::expire_dead(int seconds) const
{
    if (pg::change(R"sql(
        DELETE FROM outbox.inbox_parked
         WHERE inbox_id = $1 AND state = 'dead' AND failed_at < now() - $2 * interval '1 second')sql",
                   {inbox_, seconds}) > 0)
        reschedule();
}

} // namespace outbox::inbox
