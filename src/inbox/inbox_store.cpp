#include "inbox/inbox_store.hpp"

#include "pg/array_literal.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::relay {

// Scalar subqueries probe the index for each row. EXISTS could be planned as a hash of the whole table.
std::vector<InboxStore::Known> InboxStore::look_up(std::span<const InboxItem> items) const
{
    static pg::PreparedQuery select(R"sql(
        SELECT (SELECT true FROM outbox.inbox_seen WHERE inbox_id = $1::int AND message_id = m.id),
               (SELECT true FROM outbox.inbox_parked
                 WHERE inbox_id = $1::int AND key_hash = m.key AND (state = 'parked' OR $4::bool) LIMIT 1)
          FROM unnest($2::text[], $3::bigint[]) WITH ORDINALITY AS m (id, key, place) ORDER BY place)sql");
    pg::ArrayLiteral ids;
    pg::ArrayLiteral keys;
    for (const InboxItem &item : items) {
        ids.add(item.id);
        keys.add(item.key_hash);
    }
    std::vector<Known> known;
    for (const pg::Row &row : select({inbox_, ids.text(), keys.text(), dead_blocks_}))
        known.push_back({row[0].has_value(), row[1].has_value()});
    return known;
}

void InboxStore::mark_seen(const std::vector<std::string_view> &ids) const
{
    static pg::PreparedQuery insert(
        "INSERT INTO outbox.inbox_seen (inbox_id, message_id) SELECT $1::int, unnest($2::text[])");
    pg::ArrayLiteral array;
    for (const std::string_view id : ids)
        array.add(id);
    if (!array.empty())
        insert({inbox_, array.text()});
}

void InboxStore::park(const InboxItem &item) const
{
    static pg::PreparedQuery insert(R"sql(
        INSERT INTO outbox.inbox_parked (id, inbox_id, message_id, event, key_hash, depth, body, properties, next_attempt_at)
        SELECT greatest(max(id) + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint), $1::int,
               coalesce(nullif($2, ''), nullif($7, '')::jsonb ->> 'message_id'), nullif($3, '')::jsonb, $4::bigint, $5::int,
               nullif($6, '')::bytea, nullif($7, '')::jsonb, CASE WHEN $4 IS NULL THEN now() END
          FROM outbox.inbox_parked RETURNING id)sql");
    const auto rows = insert({inbox_, item.id, item.envelope, item.key_hash, std::to_string(item.depth), item.raw.body,
                              item.raw.properties});
    if (item.failure)
        charge(rows.front().front().value(), item.key_hash, *item.failure);
    else
        schedule_head(item.key_hash);
}

std::optional<InboxStore::Parked> InboxStore::next_due() const
{
    static pg::PreparedQuery select(R"sql(
        SELECT id, message_id, key_hash, event, depth, body, properties FROM outbox.inbox_parked
         WHERE inbox_id = $1::int AND next_attempt_at <= now() ORDER BY next_attempt_at, id LIMIT 1)sql");
    const auto rows = select({inbox_});
    if (rows.empty())
        return std::nullopt;
    const pg::Row &row = rows.front();
    return Parked{*row[0],
                  {.kind = row[3] ? InboxItem::Kind::event : InboxItem::Kind::invalid,
                   .id = row[1].value_or(""),
                   .key_hash = row[2],
                   .envelope = row[3].value_or(""),
                   .depth = std::stoi(*row[4]),
                   .raw = {row[5].value_or(""), row[6].value_or("{}")}}};
}

std::optional<std::chrono::milliseconds> InboxStore::time_to_next_attempt() const
{
    static pg::PreparedQuery select(R"sql(
        SELECT ceil(extract(epoch FROM min(next_attempt_at) - clock_timestamp()) * 1000)
          FROM outbox.inbox_parked WHERE inbox_id = $1::int AND next_attempt_at IS NOT NULL)sql");
    const pg::Value wait = select({inbox_}).front().front();
    return wait ? std::optional(std::chrono::milliseconds(std::stoll(*wait))) : std::nullopt;
}

void InboxStore::remove(const Parked &parked) const
{
    static pg::PreparedQuery erase("DELETE FROM outbox.inbox_parked WHERE inbox_id = $1::int AND id = $2::bigint");
    erase({inbox_, parked.row});
    schedule_head(parked.item.key_hash);
}

void InboxStore::charge(const std::string &row, const pg::Value &key_hash, const HandlerFailure &failure) const
{
    static pg::PreparedQuery update(R"sql(
        UPDATE outbox.inbox_parked
           SET attempts = attempts + 1, last_error = $4, failed_at = clock_timestamp(),
               state = CASE WHEN attempts + 1 < $3::int THEN 'parked' ELSE 'dead' END,
               next_attempt_at = CASE WHEN attempts + 1 < $3::int
                   THEN clock_timestamp() + least(2 ^ least(attempts, 30), $5::int) * interval '1 second' END
         WHERE inbox_id = $1::int AND id = $2::bigint)sql");
    update({inbox_, row, failure.permanent ? "1" : max_attempts_, in_database(failure.error),
            std::to_string(Parking::longest_wait.count())});
    schedule_head(key_hash);
}

void InboxStore::schedule_head(const pg::Value &key_hash) const
{
    static pg::PreparedQuery update(R"sql(
        UPDATE outbox.inbox_parked SET next_attempt_at = now()
         WHERE inbox_id = $1::int AND state = 'parked' AND next_attempt_at IS NULL
           AND id = (SELECT id FROM outbox.inbox_parked
                      WHERE inbox_id = $1::int AND key_hash = $2::bigint AND (state = 'parked' OR $3::bool)
                      ORDER BY id LIMIT 1))sql");
    if (key_hash)
        update({inbox_, key_hash, dead_blocks_});
}

void InboxStore::reschedule() const
{
    pg::query(R"sql(
        UPDATE outbox.inbox_parked SET next_attempt_at = CASE WHEN next_attempt_at IS NULL THEN now() END
         WHERE ctid = ANY (ARRAY(
               SELECT ctid FROM (SELECT ctid, state, next_attempt_at IS NOT NULL AS scheduled,
                                        key_hash IS NULL OR id = min(id) OVER (PARTITION BY key_hash) AS is_head
                                   FROM outbox.inbox_parked WHERE inbox_id = $1::int AND (state = 'parked' OR $2::bool)) AS p
                WHERE state = 'parked' AND scheduled <> is_head)))sql",
              {inbox_, dead_blocks_});
}

std::size_t InboxStore::count_parked() const
{
    return std::stoull(pg::query_value(
        "SELECT count(*) FROM outbox.inbox_parked WHERE inbox_id = $1::int AND state = 'parked'", {inbox_}));
}

bool InboxStore::expire_seen(int seconds) const
{
    constexpr int page = 5000; // more than a batch adds
    return page == pg::change(R"sql(
        DELETE FROM outbox.inbox_seen WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM outbox.inbox_seen WHERE inbox_id = $1::int AND seen_at < now() - $2::int * interval '1 second'
             ORDER BY seen_at LIMIT $3::int)))sql",
                              {inbox_, std::to_string(seconds), std::to_string(page)});
}

void InboxStore::expire_dead(int seconds) const
{
    if (pg::change(R"sql(
        DELETE FROM outbox.inbox_parked
         WHERE inbox_id = $1::int AND state = 'dead' AND failed_at < now() - $2::int * interval '1 second')sql",
                   {inbox_, std::to_string(seconds)}) > 0)
        reschedule();
}

} // namespace outbox::relay
