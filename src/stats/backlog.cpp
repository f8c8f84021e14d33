#include "stats/backlog.hpp"

#include "pg/typed_query.hpp"

#include <map>

namespace outbox::stats {

namespace {

constexpr int row_budget = 100'000; // for all lanes together
constexpr int first_look = 50;      // rows of each lane
constexpr std::chrono::seconds estimate_lifetime{1};

// $1 to $7 have an element for each lane.
constexpr const char *with_lanes = R"sql(
WITH lanes AS MATERIALIZED (
    SELECT * FROM unnest($1::integer[], $2::smallint[], $3, $4::pg_snapshot[], $5::pg_snapshot[], $6::bigint[], $7::int8multirange[])
                  WITH ORDINALITY AS l (relay_id, lane, takes_all, done, upper, last_id, outstanding, place))
)sql";

// Of each part, in the order of an index, $8 rows are looked at and no more: what was written by transactions that
// had not ended when the log was last read, or not begun; what is left of the open window; and what is outstanding.
// An event waits from the commit on; if that is not known, from its capture. OFFSET 0 computes each column only once.
constexpr const char *counting = R"sql(
SELECT counted.* FROM lanes, LATERAL (
SELECT count(*) FILTER (WHERE counts),
       (extract(epoch FROM min(since) FILTER (WHERE counts) - '2000-01-01 00:00:00+00') * 1000000)::bigint,
       count(*), (extract(epoch FROM min(since) FILTER (WHERE unsettled) - '2000-01-01 00:00:00+00') * 1000000)::bigint
  FROM (SELECT coalesce(outbox.commit_time(xid), created_at) AS since, unsettled,
               unsettled AND (takes_all OR outbox.lane_of(relay_id, id, event_type, entity_type, entity_id,
                                                          ordering_key, initiator_type) = lane)
                         AND (headers IS NULL OR coalesce(headers ->> 'outbox-to-relay' = relay_id::text, true)) AS counts
          FROM ((SELECT *, true AS unsettled FROM outbox.event
                  WHERE xid = ANY (ARRAY(SELECT pg_snapshot_xip(coalesce(upper, done))))
                  LIMIT $8)
                UNION ALL
                (SELECT *, true FROM outbox.event
                  WHERE xid >= pg_snapshot_xmax(coalesce(upper, done))
                  ORDER BY xid LIMIT $8)
                UNION ALL
                (SELECT *, pg_visible_in_snapshot(xid, upper) AND NOT pg_visible_in_snapshot(xid, done)
                   FROM outbox.event
                  WHERE id > last_id
                  ORDER BY id LIMIT $8)
                UNION ALL
                (SELECT e.*, pg_visible_in_snapshot(xid, done)
                             OR coalesce(id <= last_id AND pg_visible_in_snapshot(xid, upper), false)
                   FROM unnest(outstanding) AS o
                  CROSS JOIN LATERAL (SELECT * FROM outbox.event WHERE id >= lower(o) AND id < upper(o) OFFSET 0) AS e
                  LIMIT $8)
                UNION ALL
                (SELECT id, '2', 0, event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id,
                        project_id, initiator_id, initiator_type, schema_version, headers, created_at, true
                   FROM outbox.carried_event -- of a restored dump, until the first resume
                  WHERE relay_id = ANY (relay_ids)
                  LIMIT $8)) AS looked_at
        OFFSET 0) AS judged) AS counted
 ORDER BY place
)sql";

// All lanes share one sample of 1,000 pages. Each judges the same $8 of its rows that may be unsettled.
constexpr const char *estimating = R"sql(
, size AS (SELECT least(100, 100.0 * 1000 * current_setting('block_size')::integer
                             / greatest(sum(pg_relation_size(inhrelid)), 1)) AS percent
             FROM pg_inherits WHERE inhparent = 'outbox.event'::regclass
), sample AS MATERIALIZED (
    SELECT id, xid, event_type, entity_type, entity_id, ordering_key, initiator_type, headers ->> 'outbox-to-relay' AS only_for
      FROM outbox.event TABLESAMPLE SYSTEM ((SELECT percent FROM size))
     WHERE xid >= (SELECT min(pg_snapshot_xmin(done)) FROM lanes) OR id >= (SELECT min(lower(outstanding)) FROM lanes)
), judged AS MATERIALIZED (SELECT * FROM sample ORDER BY random() LIMIT $8)
SELECT (100 / (SELECT percent FROM size) * (SELECT greatest(count(*)::numeric / $8, 1) FROM sample)
        * (SELECT count(*) FROM judged
            WHERE (outstanding @> id
                   OR (pg_visible_in_snapshot(xid, done) OR id <= last_id AND pg_visible_in_snapshot(xid, upper)) IS NOT TRUE)
              AND (takes_all OR outbox.lane_of(relay_id, id, event_type, entity_type, entity_id, ordering_key, initiator_type) = lane)
              AND (only_for IS NULL OR only_for = relay_id::text)))::bigint
  FROM lanes ORDER BY place
)sql";

// A lane whose backlog is not known yet.
struct Uncounted {
    const LanePosition *position;
    Backlog *backlog;
    std::int64_t oldest_unsettled = 0; // also of the events that the lane does not have to send

    std::string key() const { return position->relay_id + "/" + position->lane; }
};

pg::Arguments arguments_for(const std::vector<Uncounted> &lanes, int rows)
{
    const auto column = [&]<typename T>(T LanePosition::*member) {
        pg::Argument array(std::vector<T>{});
        for (const Uncounted &lane : lanes)
            array.append(lane.position->*member);
        return array;
    };
    return {column(&LanePosition::relay_id),    column(&LanePosition::lane),
            column(&LanePosition::takes_all),   column(&LanePosition::done),
            column(&LanePosition::upper),       column(&LanePosition::last_id),
            column(&LanePosition::outstanding), rows};
}

// Returns the lanes that have more rows than the limit.
std::vector<Uncounted> count_up_to(int limit, const std::vector<Uncounted> &lanes)
{
    std::vector<Uncounted> longer;
    auto lane = lanes.begin();
    for (const auto &[events, oldest, rows, oldest_unsettled] :
         pg::select<std::int64_t, pg::Value, std::int64_t, pg::Value>(std::string(with_lanes) + counting,
                                                                      arguments_for(lanes, limit))) {
        *lane->backlog = {.events = events, .oldest = pg::time_of(oldest)};
        if (rows >= limit)
            longer.push_back({lane->position, lane->backlog, pg::time_of(oldest_unsettled)});
        ++lane;
    }
    return longer;
}

// Not everything was looked at, so the sample's word alone is not enough to say that there is nothing. Relays that
// share the budget see so few rows that they would miss a rare event, which would then never be late.
void estimate_from(int rows, const std::vector<Uncounted> &lanes)
{
    auto lane = lanes.begin();
    for (const auto &[estimate] :
         pg::select<std::int64_t>(std::string(with_lanes) + estimating, arguments_for(lanes, rows))) {
        Backlog &backlog = *lane->backlog;
        if (backlog.events == 0 && (estimate > 0 || rows < row_budget / lane->position->lanes))
            backlog.oldest = lane->oldest_unsettled;
        backlog.events = std::max({backlog.events, estimate, std::int64_t{1}});
        ++lane;
    }
}

} // namespace

std::vector<Backlog> count_backlogs(const std::vector<LanePosition> &positions)
{
    static std::map<std::string, Backlog> estimates;
    static std::chrono::steady_clock::time_point estimated_at;
    if (std::chrono::steady_clock::now() - estimated_at > estimate_lifetime)
        estimates.clear();

    std::vector<Backlog> backlogs(positions.size());
    std::vector<Uncounted> lanes;
    for (std::size_t i = 0; i < positions.size(); ++i)
        if (!positions[i].is_dormant)
            lanes.push_back({&positions[i], &backlogs[i]});

    // The first look finds the lanes that are behind, so that the others take nothing of the budget.
    lanes = count_up_to(first_look, lanes);
    const int share = std::max(row_budget / std::max(static_cast<int>(lanes.size()), 1), first_look);
    std::erase_if(lanes, [](const Uncounted &lane) {
        const auto known = estimates.find(lane.key());
        if (known != estimates.end())
            *lane.backlog = known->second;
        return known != estimates.end();
    });
    if (!lanes.empty())
        lanes = count_up_to(share, lanes);
    if (lanes.empty())
        return backlogs;

    estimate_from(share, lanes);
    if (estimates.empty())
        estimated_at = std::chrono::steady_clock::now();
    for (const Uncounted &lane : lanes)
        estimates[lane.key()] = *lane.backlog;
    return backlogs;
}

} // namespace outbox::stats
