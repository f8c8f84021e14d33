#include "inbox/inbox_store.hpp"

#include "relay/store/parked_table.hpp"

namespace outbox::inbox {

// Scalar subqueries probe the index for each row. EXISTS could be planned as a hash of the whole table.
//
// If the statistics say that all rows have one key, any index seems to find a key's row at once. So queries for a key
// give it as a range, and ask for an order that only the index of keys has.
std::vector<InboxStore::Known> InboxStore::look_up(std::span<const InboxItem> items) const
{
    static pg::Query<std::optional<bool>, std::optional<bool>> select(R"sql(
        SELECT (SELECT true FROM outbox.inbox_seen WHERE inbox_id = $1 AND message_id = m.id),
               (SELECT true FROM outbox.inbox_parked
                 WHERE inbox_id = $1 AND key_hash BETWEEN m.key AND m.key AND (state = 'parked' OR $4)
                 ORDER BY key_hash, id LIMIT 1)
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

bool InboxStore::park(const InboxItem &item) const
{
    static pg::Query<std::int64_t> insert(R"sql(
        INSERT INTO outbox.inbox_parked (id, inbox_id, message_id, event, key_hash, depth, body, properties, next_attempt_at)
        SELECT greatest(max(id) + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint), $1,
               coalesce(nullif($2, ''), nullif($7, '')::jsonb ->> 'message_id'), nullif($3, '')::jsonb, $4, $5,
               nullif($6, '')::bytea, nullif($7, '')::jsonb, CASE WHEN $4 IS NULL THEN clock_timestamp() END
          FROM outbox.inbox_parked RETURNING id)sql");
    const auto [row] =
        insert({inbox_, item.id, item.envelope, item.key_hash, item.depth, item.raw.body, item.raw.properties}).at(0);
    if (item.failure)
        return charge(row, item.key_hash, *item.failure);
    schedule_head(item.key_hash);
    return false;
}

std::optional<InboxStore::Parked> InboxStore::next_due(const TryOrder::Search &search) const
{
    const auto &[kind, due, is_newest_first] = search;
    using Query = pg::Query<std::int64_t, pg::Value, KeyHash, pg::Value, int, pg::Value, pg::Value, pg::Time, pg::Time>;
    static const std::string select = R"sql(
        SELECT id, message_id, key_hash, event, depth, body, properties, next_attempt_at,
               CASE WHEN attempts > 0 THEN parked_at END
          FROM outbox.inbox_parked WHERE inbox_id = $1 AND next_attempt_at BETWEEN $2 AND $3 )sql";
    static Query any(select + "ORDER BY next_attempt_at, id LIMIT 1");
    static Query retry(select + "AND attempts > 0 ORDER BY next_attempt_at, id LIMIT 1");
    static Query oldest(select + "AND attempts = 0 ORDER BY next_attempt_at, id LIMIT 1");
    static Query newest(select + "AND attempts = 0 ORDER BY next_attempt_at DESC, id DESC LIMIT 1");
    Query &untried = is_newest_first ? newest : oldest;
    Query &of_kind = kind == Try::first ? untried : retry;
    const auto rows = (kind ? of_kind : any)({inbox_, due.from, due.until});
    if (rows.empty())
        return std::nullopt;
    const auto &[row, id, key_hash, event, depth, body, properties, due_at, first_failed_at] = rows.front();
    return Parked{row,
                  {.kind = event ? InboxItem::Kind::event : InboxItem::Kind::invalid,
                   .id = id.value_or(""),
                   .key_hash = key_hash,
                   .envelope = event.value_or(""),
                   .depth = depth,
                   .raw = {body.value_or(""), properties.value_or("{}")}},
                  due_at,
                  first_failed_at};
}

std::optional<pg::Time> InboxStore::next_attempt_after(pg::Time now) const
{
    static pg::Query<pg::Time> select(R"sql(
        SELECT next_attempt_at FROM outbox.inbox_parked WHERE inbox_id = $1 AND next_attempt_at > $2
         ORDER BY next_attempt_at LIMIT 1)sql");
    const auto rows = select({inbox_, now});
    return rows.empty() ? std::nullopt : std::optional(std::get<0>(rows.front()));
}

void InboxStore::remove(const Parked &parked) const
{
    static pg::Query<> erase("DELETE FROM outbox.inbox_parked WHERE inbox_id = $1 AND id = $2");
    erase({inbox_, parked.row});
    schedule_head(parked.item.key_hash);
}

bool InboxStore::charge(std::int64_t row, KeyHash key_hash, const relay::HandlerFailure &failure, Blame blame) const
{
    static pg::Query<int> select(
        "SELECT attempts FROM outbox.inbox_parked WHERE inbox_id = $1 AND id = $2 AND state = 'parked'");
    // An event that releases its key stays late, even if on_dead is "block" by the time of outbox.resend().
    static pg::Query<> update(R"sql(
        UPDATE outbox.inbox_parked
           SET attempts = $3, last_error = $4, failed_at = $5, next_attempt_at = $6,
               state = CASE WHEN $6 IS NULL THEN 'dead' ELSE 'parked' END,
               event = CASE WHEN $7 THEN event || '{"late": true}' ELSE event END
         WHERE inbox_id = $1 AND id = $2)sql");
    bool is_dead = true; // also if a user has just skipped or discarded it
    for (const auto &[attempts] : select({inbox_, row})) {
        const pg::Time now = relay::wall_now();
        const AttemptLimit::Verdict verdict = limit_.after_failure(attempts, blame.fault, blame.has_extra_try);
        is_dead = failure.permanent || verdict.is_dead;
        update({inbox_, row, verdict.attempts, relay::in_database(failure.error), now,
                is_dead ? pg::Time{} : now + verdict.delay, is_dead && key_hash && !dead_blocks_});
    }
    schedule_head(key_hash);
    return is_dead;
}

void InboxStore::schedule_head(KeyHash key_hash) const
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.inbox_parked SET next_attempt_at = clock_timestamp()
         WHERE inbox_id = $1 AND state = 'parked' AND next_attempt_at IS NULL
           AND id = (SELECT id FROM outbox.inbox_parked
                      WHERE inbox_id = $1 AND key_hash BETWEEN $2 AND $2 AND (state = 'parked' OR $3)
                      ORDER BY key_hash, id LIMIT 1))sql");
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

bool InboxStore::awaits_retry() const
{
    static pg::Query<> select(R"sql(
        SELECT FROM outbox.inbox_parked WHERE inbox_id = $1 AND next_attempt_at IS NOT NULL AND attempts > 0
         ORDER BY next_attempt_at DESC LIMIT 1)sql");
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
