#include "stats/backlog.hpp"

namespace outbox::stats {

namespace {

constexpr int most_counted = 100'000;
constexpr int pages_sampled = 1'000; // by all lanes of a relay,
constexpr int least_pages = 100;     // and by each

// $1 relay, $2 lane, $3 takes_all, $4 done, $5 upper, $6 last_id, $7 outstanding, $8 limit.
//
// Of each part, in the order of an index, so many rows are looked at and no more: what was written by transactions that
// had not ended when the log was last read, or not begun; what is left of the open window; and what is outstanding.
// An event waits from the commit on; if that is not known, from its capture.
constexpr const char *counting = R"sql(
SELECT count(*) FILTER (WHERE counts),
       (extract(epoch FROM min(since) FILTER (WHERE counts) - '2000-01-01 00:00:00+00') * 1000000)::bigint,
       count(*), (extract(epoch FROM min(since) FILTER (WHERE unsettled) - '2000-01-01 00:00:00+00') * 1000000)::bigint
  FROM (SELECT coalesce(outbox.commit_time(xid), created_at) AS since, unsettled,
               unsettled AND ($3::boolean OR outbox.lane_of($1::integer, id, event_type, entity_type, entity_id,
                                                            ordering_key, initiator_type) = $2::smallint)
                         AND coalesce(headers ->> 'outbox-to-relay' = $1::integer::text, true) AS counts
          FROM ((SELECT *, true AS unsettled FROM outbox.event
                  WHERE xid = ANY (ARRAY(SELECT pg_snapshot_xip(coalesce($5, $4)::pg_snapshot)))
                  LIMIT $8::integer)
                UNION ALL
                (SELECT *, true FROM outbox.event
                  WHERE xid >= pg_snapshot_xmax(coalesce($5, $4)::pg_snapshot)
                  ORDER BY xid LIMIT $8::integer)
                UNION ALL
                (SELECT *, pg_visible_in_snapshot(xid, $5::pg_snapshot) AND NOT pg_visible_in_snapshot(xid, $4::pg_snapshot)
                   FROM outbox.event
                  WHERE id > $6::bigint
                  ORDER BY id LIMIT $8::integer)
                UNION ALL
                (SELECT e.*, pg_visible_in_snapshot(xid, $4::pg_snapshot)
                             OR coalesce(id <= $6::bigint AND pg_visible_in_snapshot(xid, $5::pg_snapshot), false)
                   FROM unnest($7::int8multirange) AS o
                  CROSS JOIN LATERAL (SELECT * FROM outbox.event WHERE id >= lower(o) AND id < upper(o)) AS e
                  LIMIT $8::integer)) AS looked_at) AS judged
)sql";

// The same of a row anywhere in the log; $8 is the number of pages in the sample.
constexpr const char *estimating = R"sql(
WITH sample AS (SELECT least(100, 100.0 * $8::integer * current_setting('block_size')::integer
                                  / sum(pg_relation_size(inhrelid))) AS percent
                  FROM pg_inherits WHERE inhparent = 'outbox.event'::regclass)
SELECT (100 / (SELECT percent FROM sample) * count(*))::bigint
  FROM outbox.event TABLESAMPLE SYSTEM ((SELECT percent FROM sample))
 WHERE outbox.state_of($1::integer, $2::smallint, id, xid) <> 'processed'
   AND outbox.lane_of($1::integer, id, event_type, entity_type, entity_id, ordering_key, initiator_type) = $2::smallint
   AND coalesce(headers ->> 'outbox-to-relay' = $1::integer::text, true)
)sql";

} // namespace

Backlog count_backlog(const LanePosition &position)
{
    const int limit = most_counted / position.lanes;
    std::vector<pg::Value> arguments{position.relay_id,    position.lane,        position.takes_all ? "true" : "false",
                                     position.done,        position.upper,       position.last_id,
                                     position.outstanding, std::to_string(limit)};
    const pg::Row counted = pg::query(counting, arguments).front();
    Backlog backlog{.events = std::stoll(*counted[0]), .oldest = pg::time_of(counted[1])};
    if (std::stoll(*counted[2]) < limit)
        return backlog;
    // Not everything was looked at, so the sample's word alone is not enough to say that there is nothing.
    arguments.back() = std::to_string(std::max(pages_sampled / position.lanes, least_pages));
    const std::int64_t estimate = std::stoll(*pg::query(estimating, arguments).front()[0]);
    if (backlog.events == 0 && estimate > 0) // it lies behind many that the lane does not have to send
        backlog.oldest = pg::time_of(counted[3]);
    backlog.events = std::max({backlog.events, estimate, std::int64_t{1}});
    return backlog;
}

} // namespace outbox::stats
