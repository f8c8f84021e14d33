// The statistics of outbox.parked are often stale, so the shape of each plan is forced. With BETWEEN instead of an
// equality, only the index parked_keys has the order of a key. OFFSET 0 keeps a subquery as it is written.
#include "consumer/parked_queries.hpp"

#include "pg/typed_query.hpp"

namespace outbox::consumer {

namespace {

std::string due_rows_query(const std::string &condition, const std::string &direction)
{
    return R"sql(
        SELECT head.id, e.blocking, e.id, e.attempts, e.late, CASE e.reason WHEN 'refused' THEN e.since END,
               e.next_attempt_at
          FROM (SELECT id, key_hash FROM outbox.parked AS p
                 WHERE relay_id = $1 AND state = 'parked' AND next_attempt_at BETWEEN $6 AND $4 AND )sql" +
           condition + R"sql(
                   AND hashtext(coalesce(workspace_id, '')) <> ALL ($7)
                   AND ($2 = 1 OR outbox.lane_of_key($2, id, entity_type, entity_id, ordering_key) = $3)
                   AND (key_hash IS NULL
                        OR id = (SELECT id FROM outbox.parked
                                  WHERE relay_id = $1 AND key_hash BETWEEN p.key_hash AND p.key_hash
                                    AND (state = 'parked' OR blocking) ORDER BY key_hash, id LIMIT 1))
                 ORDER BY next_attempt_at )sql" +
           direction + R"sql( OFFSET 0) AS head,
               LATERAL ((SELECT * FROM outbox.parked
                          WHERE relay_id = $1 AND key_hash BETWEEN head.key_hash AND head.key_hash
                            AND (state = 'parked' OR blocking) ORDER BY key_hash, id LIMIT $5)
                        UNION ALL
                        (SELECT * FROM outbox.parked WHERE relay_id = $1 AND id = head.id AND head.key_hash IS NULL
                          OFFSET 0)) AS e
         LIMIT $5)sql";
}

} // namespace

std::vector<relay::ParkedRow> load_due(const ConsumerRelay &relay, int lane, const TryOrder::Search &search,
                                       std::size_t most, const std::vector<int> &left_out)
{
    const auto &[kind, due, is_newest_first] = search;
    using Query = pg::Query<std::int64_t, bool, std::int64_t, int, bool, pg::Time, std::optional<pg::Time>>;
    static Query any(due_rows_query("true", "ASC"));
    static Query retries(due_rows_query("attempts > 0", "ASC"));
    static Query oldest(due_rows_query("attempts = 0", "ASC"));
    static Query newest(due_rows_query("attempts = 0", "DESC"));
    Query &untried = is_newest_first ? newest : oldest;
    Query &of_kind = kind == Try::first ? untried : retries;
    Query &select = kind ? of_kind : any;
    std::vector<relay::ParkedRow> rows;
    std::optional<std::int64_t> blocked_head; // a dead event in the middle of its key holds back the rest
    for (const auto &[head, is_blocking, id, attempts, late, since, due_at] :
         select({relay.relay_id, relay.lanes, lane, due.until, static_cast<std::int64_t>(most), due.from, left_out})) {
        if (is_blocking)
            blocked_head = head;
        if (head != blocked_head)
            rows.push_back({.id = {id}, .attempts = attempts, .next_attempt = due_at, .since = since, .late = late});
    }
    if (!kind)
        std::ranges::sort(rows, {}, &relay::ParkedRow::id);
    return rows;
}

bool retry_failed(int relay_id)
{
    return 0 < pg::change(R"sql(
        UPDATE outbox.parked SET next_attempt_at = since
         WHERE ctid = ANY (ARRAY(SELECT ctid FROM outbox.parked WHERE relay_id = $1 AND state = 'parked' AND reason = 'refused'
                                    FOR UPDATE SKIP LOCKED)))sql",
                          {relay_id});
}

void forget_settled_failures(const ConsumerRelay &relay, int lane, Failures &failures)
{
    static pg::Query<> select(R"sql(
        SELECT FROM outbox.parked
         WHERE relay_id = $1 AND state = 'parked' AND next_attempt_at IS NOT NULL AND attempts > 0
           AND ($2 = 1 OR outbox.lane_of_key($2, id, entity_type, entity_id, ordering_key) = $3)
         ORDER BY next_attempt_at DESC LIMIT 1)sql");
    if (select({relay.relay_id, relay.lanes, lane}).empty())
        failures.policy.forget_failures();
}

// The LIMIT bounds the search among the heads of other lanes.
Clock::time_point next_due(const ConsumerRelay &relay, int lane, relay::WallTime now)
{
    static pg::Query<pg::Time> select(R"sql(
        SELECT coalesce(min(next_attempt_at) FILTER (WHERE lane = $3), max(next_attempt_at), $4 + interval '1 hour')
          FROM (SELECT next_attempt_at, outbox.lane_of_key($2, id, entity_type, entity_id, ordering_key) AS lane
                  FROM outbox.parked WHERE relay_id = $1 AND state = 'parked' AND next_attempt_at > $4
                 ORDER BY next_attempt_at LIMIT 64) AS head)sql");
    const auto [time] = select({relay.relay_id, relay.lanes, lane, now}).at(0);
    return Clock::now() + (time - relay::wall_now());
}

// Finding the lane of each event takes many times as long as counting those of the whole relay.
std::int64_t count_parked(const ConsumerRelay &relay, int lane, std::int64_t limit)
{
    static pg::Query<std::int64_t> select(R"sql(
        SELECT CASE WHEN $2 = 1 OR count(*) < $4 THEN count(*)
                    ELSE (SELECT count(*) FROM outbox.parked
                           WHERE relay_id = $1 AND (state = 'parked' OR blocking)
                             AND outbox.lane_of_key($2, id, entity_type, entity_id, ordering_key) = $3) END
          FROM outbox.parked WHERE relay_id = $1 AND (state = 'parked' OR blocking))sql");
    return std::get<0>(select({relay.relay_id, relay.lanes, lane, limit}).at(0));
}

bool schedule_heads(int relay_id, const std::set<std::int64_t> &keys)
{
    static pg::Query<bool> update(R"sql(
        UPDATE outbox.parked SET next_attempt_at = clock_timestamp()
         WHERE ctid = ANY (ARRAY(SELECT head.ctid FROM unnest($2) AS key,
                                        LATERAL (SELECT ctid, blocking, next_attempt_at FROM outbox.parked
                                                  WHERE relay_id = $1 AND key_hash BETWEEN key AND key
                                                    AND (state = 'parked' OR blocking) ORDER BY key_hash, id LIMIT 1) AS head
                                  WHERE NOT head.blocking AND head.next_attempt_at IS NULL))
        RETURNING true)sql");
    return !keys.empty() && !update({relay_id, std::vector(keys.begin(), keys.end())}).empty();
}

// An event without a key is its own head. A time beyond longest_retry_delay is from a clock that was set back since.
bool schedule_all_heads(int relay_id)
{
    static pg::Query<bool> update(R"sql(
        UPDATE outbox.parked SET next_attempt_at = clock_timestamp()
         WHERE relay_id = $1 AND state = 'parked' AND (key_hash IS NULL AND next_attempt_at IS NULL OR next_attempt_at > $2)
        RETURNING true)sql");
    static pg::Query<std::int64_t> keys_that_wait(R"sql(
        SELECT DISTINCT key_hash FROM outbox.parked
         WHERE relay_id = $1 AND state = 'parked' AND next_attempt_at IS NULL AND key_hash IS NOT NULL)sql");
    const bool has_updated = !update({relay_id, pg::Time(relay::wall_now() + 2 * longest_retry_delay)}).empty();
    std::set<std::int64_t> keys;
    for (const auto &[key] : keys_that_wait({relay_id}))
        keys.insert(key);
    return schedule_heads(relay_id, keys) || has_updated;
}

std::vector<ParkedNeighbors> find_neighbors(int relay_id, const std::vector<const relay::ParkedRow *> &events)
{
    static pg::Query<bool, std::optional<std::int64_t>> select(R"sql(
        SELECT EXISTS (SELECT FROM outbox.parked WHERE relay_id = $1 AND id = e.id OFFSET 0),
               (SELECT id FROM outbox.parked
                 WHERE relay_id = $1 AND key_hash BETWEEN e.key AND e.key AND (state = 'parked' OR blocking)
                 ORDER BY key_hash DESC, id DESC LIMIT 1)
          FROM unnest($2, $3) WITH ORDINALITY AS e (id, key, place) ORDER BY place)sql");
    std::vector<std::int64_t> ids;
    std::vector<std::optional<std::int64_t>> keys;
    for (const relay::ParkedRow *event : events) {
        ids.push_back(event->id.value);
        keys.emplace_back(event->key);
    }
    std::vector<ParkedNeighbors> answers;
    for (const auto &[is_parked, last] : select({relay_id, ids, keys}))
        answers.push_back({is_parked, last ? std::optional(log::EventId{*last}) : std::nullopt});
    return answers;
}

} // namespace outbox::consumer
