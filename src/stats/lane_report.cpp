#include "stats/lane_report.hpp"

#include "pg/typed_query.hpp"

namespace outbox::stats {

namespace {

// Before its first event, the relay `default` has no row. A relay without progress has all of the log before it.
constexpr const char *lanes_query = R"sql(
SELECT r.name, r.relay_id, l.lane, r.lanes, r.takes_all, r.resting, r.detail,
       (extract(epoch FROM r.paused_at - '2000-01-01 00:00:00+00') * 1000000)::bigint,
       coalesce(p.done, '1:1:'), p.upper, p.last_id, coalesce(p.outstanding, '{}'),
       aside.parked, aside.dead, CASE l.lane WHEN 0 THEN r.discarded ELSE 0 END, r.has_consumer, r.is_dormant
  FROM (SELECT relay_id, s.name, lanes, discarded, s.paused_at,
               lanes = 1 AND NOT s.options ?| '{event_types, entities, initiator_types}' AS takes_all,
               CASE WHEN s.paused OR restored THEN 'paused' WHEN lanes <> wanted THEN 'draining' END AS resting,
               CASE WHEN log_id <> (SELECT log_id FROM outbox.installation)
                    THEN 'came with a dump or a copied database: call outbox.resume_destination() only if this one replaces the original'
                    WHEN s.paused THEN concat_ws(': ', 'by ' || paused_by, s.pause_reason)
                    WHEN restored THEN 'restored or copied with its server: call outbox.resume_restored() if that replaces the original'
                    WHEN lanes <> wanted THEN format('changing from %s to %s lanes', lanes, wanted) END AS detail,
               s.options ? 'consumer' AS has_consumer, unused AND outbox.is_dormant(relay_id) AS is_dormant
          FROM outbox.relay JOIN outbox.destination_state AS s ON kind = 'relay' AND id = relay_id,
               coalesce((s.options ->> 'lanes')::int, 1) AS wanted
        UNION ALL
        SELECT 1, 'default', 1, 0, NULL, true, NULL, NULL, false, false
         WHERE NOT EXISTS (SELECT FROM outbox.dropped_default)
           AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')) AS r
 CROSS JOIN generate_series(0, r.lanes - 1) AS l (lane)
  LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                      WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
 CROSS JOIN LATERAL (SELECT count(*) FILTER (WHERE state = 'parked') AS parked,
                            count(*) FILTER (WHERE state = 'dead') AS dead
                       FROM outbox.parked WHERE relay_id = r.relay_id AND l.lane = 0) AS aside
 WHERE r.relay_id = $1::int IS NOT FALSE
 ORDER BY r.relay_id, l.lane
)sql";

pg::Time wall_now()
{
    return std::chrono::floor<std::chrono::microseconds>(std::chrono::system_clock::now());
}

void add_pending_since(std::int64_t since, Backlog &backlog)
{
    if (since != 0 && (backlog.oldest == 0 || since < backlog.oldest))
        backlog.oldest = since;
}

// The backlog of a full route is in outbox.parked. It counts as pending, so that it raises the same alerts.
// A key that already failed while others succeeded is left out, or it would make the shortest outage late.
// One failure shows that, unless retries succeed too, as they do while a full queue drains.
void add_held_events(const std::string &relay_id, const LaneStats &shown, Backlog &backlog)
{
    const FailurePolicy &policy = shown.routes[0].policy;
    const pg::Time succeeded_at = route_worked_at(shown);
    const pg::Time worked_at = succeeded_at != pg::Time{} ? succeeded_at : policy.failing_since();
    const std::int64_t oldest = pg::time_of(pg::select_value<pg::Value>(
        R"sql(
        SELECT (extract(epoch FROM min(parked_at) - '2000-01-01 00:00:00+00') * 1000000)::bigint
          FROM (SELECT min(parked_at) FROM outbox.parked WHERE relay_id = $1::int AND state = 'parked' AND reason <> 'unroutable'
                 GROUP BY coalesce(key_hash, id) HAVING bool_or((attempts > 1 OR reason = 'refused' AND NOT $3) AND parked_at < $2) IS NOT TRUE) AS keys (parked_at))sql",
        {relay_id, policy.is_backing_off() ? worked_at : pg::Time{}, policy.has_recovered_lately(wall_now())}));
    add_pending_since(oldest, backlog);
}

pg::Time from_timestamp(std::int64_t timestamp)
{
    return server_epoch + std::chrono::microseconds(timestamp);
}

// The first success ends an outage, but its other events are still only in outbox.parked. A retry that nobody makes is
// therefore pending from the time that it was due, like an event in the log. An event that keeps failing is never late
// by this, because each try sets a new time. Returns whether a retry was due before `due_before`.
bool add_neglected_retries(const LanePosition &position, pg::Time due_before, pg::Time not_before, Backlog &backlog)
{
    static pg::Query<pg::Time> select(R"sql(
        SELECT next_attempt_at FROM outbox.parked
         WHERE relay_id = $1 AND state = 'parked' AND next_attempt_at < $4 AND reason <> 'unroutable'
           AND ($2 = 1 OR outbox.lane_of_key($2, id, entity_type, entity_id, ordering_key) = $3)
         ORDER BY next_attempt_at LIMIT 1)sql");
    const auto rows = select({std::stoi(position.relay_id), position.lanes, std::stoi(position.lane), due_before});
    if (rows.empty())
        return false;
    add_pending_since((std::max(std::get<0>(rows.front()), not_before) - server_epoch).count(), backlog);
    return true;
}

// For a lane that has no worker or client. While others keep failing, a retry may be long overdue, and only wait its
// turn.
bool add_abandoned_retries(const LanePosition &position, LaneReport &report)
{
    return add_neglected_retries(position, wall_now(), from_timestamp(report.shown.last_error_at), report.backlog);
}

// Between two batches, a lane with a consumer has no process. Whether clients still come shows only in the time of
// their last call.
void describe_consumer_lane(const LanePosition &position, bool has_parked, LaneReport &report)
{
    constexpr std::chrono::seconds longest_pause{10};
    const LaneStats &shown = report.shown;
    const bool is_read = std::chrono::steady_clock::now() - shown.moved_at < longest_pause;
    const FailurePolicy &policy = shown.routes[0].policy;
    bool has_retries = false;
    if (has_parked && !is_read)
        has_retries = add_abandoned_retries(position, report);
    else if (has_parked && !policy.is_backing_off()) // clients may take them, but roll back or postpone each batch
        has_retries =
            add_neglected_retries(position, from_timestamp(shown.since), policy.succeeded_at(), report.backlog);
    if (shown.pid != 0 || (is_read && (shown.state == LaneState::holding || shown.state == LaneState::probing)))
        return;
    if (report.backlog.events == 0 && !has_retries) {
        report.state = name_of(LaneState::idle);
        report.detail.clear();
    } else if (is_read) {
        report.state = name_of(LaneState::relaying);
    } else {
        report.state = "waiting for consumer";
        report.detail = "no client calls outbox.receive()";
    }
}

LanePosition position_of(const pg::Row &row)
{
    return {.relay_id = *row[1],
            .lane = *row[2],
            .lanes = std::stoi(*row[3]),
            .takes_all = *row[4] == "t",
            .done = *row[8],
            .upper = row[9],
            .last_id = row[10],
            .outstanding = *row[11],
            .is_dormant = row[16] == "t"};
}

LaneReport report_of(const pg::Row &row, const LanePosition &position, const Backlog &backlog, bool has_parked)
{
    LaneReport report{.relay = *row[0],
                      .lane = std::stoi(*row[2]),
                      .backlog = backlog,
                      .parked = std::stoll(*row[12]),
                      .dead = std::stoll(*row[13]),
                      .discarded = std::stoll(*row[14]),
                      .shown = shown_by(std::stoi(*row[1]), std::stoi(*row[2]))};
    const LaneStats &shown = report.shown;
    if (position.is_dormant) {
        report.state = "unused";
        return report;
    }
    if (row[5] && shown.pid == 0) {
        report.state = *row[5];
        report.since = pg::time_of(row[7]);
        report.detail = row[6].value_or("");
        return report;
    }
    report.state = name_of(shown.state);
    report.since = shown.since;
    report.detail = shown.detail;
    if (shown.state == LaneState::holding || shown.state == LaneState::probing)
        add_held_events(position.relay_id, shown, report.backlog);
    if (row[15] == "t") {
        describe_consumer_lane(position, has_parked, report);
        return report;
    }
    const bool has_retries = shown.pid == 0 && has_parked && add_abandoned_retries(position, report);
    const bool has_work = report.backlog.events > 0 || has_retries;
    if (shown.pid == 0 && has_work && (shown.state == LaneState::idle || shown.state == LaneState::relaying)) {
        report.state = name_of(LaneState::relaying);
        report.detail = "waiting for a worker slot (max_worker_processes)";
    }
    if (shown.state == LaneState::stopped) // what it waits for
        report.detail = has_work ? "see outbox_relay.databases, max_worker_processes and the server's log"
                                 : "starts with the first event";
    return report;
}

} // namespace

std::vector<LaneReport> report_lanes(std::optional<int> only_relay)
{
    const std::vector<pg::Row> rows =
        pg::query(lanes_query, {only_relay ? pg::Value(std::to_string(*only_relay)) : std::nullopt});
    std::vector<LanePosition> positions;
    positions.reserve(rows.size());
    for (const pg::Row &row : rows)
        positions.push_back(position_of(row));
    const std::vector<Backlog> backlogs = count_backlogs(positions);
    std::vector<LaneReport> reports;
    reports.reserve(rows.size());
    bool has_parked = false; // lane 0 comes first, and has the count of its relay
    for (std::size_t i = 0; i < rows.size(); ++i) {
        if (positions[i].lane == "0")
            has_parked = rows[i][12] != "0";
        reports.push_back(report_of(rows[i], positions[i], backlogs[i], has_parked));
    }
    return reports;
}

} // namespace outbox::stats
