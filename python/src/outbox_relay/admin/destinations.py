"""The queries on the status of destinations."""

from outbox_relay.admin.session import Connection, Row

# The database judges the destinations. It returns a row for each problem, worst first.
STATUS = """
    SELECT kind, name, lane, severity, condition, problem, since, detail, ordinality AS place
      FROM outbox.destination_status() WITH ORDINALITY"""

# Each destination has one row, with its worst problem. outbox.problems() adds those of the database and of Citus workers.
# Its first row of a kind repeats the status; further ones come from those workers.
PROBLEMS = """
    SELECT *, max(severity) OVER () AS worst
      FROM ((SELECT DISTINCT ON (kind, name) kind, name, lane, severity, problem, detail, place,
                    array_agg(problem) OVER (PARTITION BY kind, name ORDER BY place
                                             ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) AS names
               FROM status WHERE severity <> 'ok' ORDER BY kind, name, place)
            UNION ALL
            SELECT NULL, relay, lane, severity, problem, detail, 0, ARRAY[problem]
              FROM (SELECT *, row_number() OVER (PARTITION BY problem, relay, lane ORDER BY ordinality) AS copy
                      FROM outbox.problems() WITH ORDINALITY) AS p
             WHERE copy > 1 OR NOT EXISTS (SELECT FROM status AS s
                                            WHERE (s.problem, s.severity) = (p.problem, p.severity)
                                              AND (kind = 'webhook' OR (name, s.lane) IS NOT DISTINCT FROM (relay, p.lane)))
           ) AS problems
     ORDER BY severity DESC, place, problem, name, lane"""

# A loss is a problem until a resume of the running destination acknowledges it. Its count of lost events stays.
DESTINATIONS = """
    SELECT kind, name, state, detail, backlog, now() - oldest_pending AS waiting, dead, delivered, last_error, last_error_at,
           consumer, host, workspace_id, project_id, coalesce(lost, 0) AS lost, reports_loss, place,
           CASE kind WHEN 'inbox' THEN backlog ELSE coalesce(parked, 0) END AS parked,
           CASE WHEN state <> 'paused' THEN failing_since END AS failing_since
      FROM (SELECT kind, name, state, detail, backlog, oldest_pending, dead, delivered, last_error, last_error_at, consumer
              FROM outbox.destinations WHERE kind <> 'webhook'
            UNION ALL
            SELECT kind, name, state, detail, backlog, oldest_pending, dead, delivered, NULL, NULL, NULL
              FROM outbox.destinations WHERE kind = 'webhook') AS destinations
      LEFT JOIN (SELECT 'webhook', name, dropped, 0, host, workspace_id, project_id FROM outbox.webhooks
                 UNION ALL
                 SELECT 'relay', relay, sum(discarded)::bigint, sum(parked)::bigint, NULL, NULL, NULL
                   FROM outbox.stats() GROUP BY relay
                ) AS more (kind, name, lost, parked, host, workspace_id, project_id) USING (kind, name)
      LEFT JOIN (SELECT kind, name, min(place) AS place, bool_or(problem IN ('events lost', 'webhook overflow')) AS reports_loss,
                        min(since) FILTER (WHERE condition IN ('stalled', 'retrying')) AS failing_since
                   FROM status GROUP BY kind, name) AS judged USING (kind, name)"""
WORST_FIRST = "ORDER BY place, state = 'paused' OR lost > 0 DESC, backlog DESC NULLS LAST, kind, name"
WEBHOOK_DETAILS = """
    SELECT name, state, since, host, workspace_id, project_id, options, last_error, last_error_at
      FROM outbox.webhooks WHERE name = ANY (%(names)s)"""


def with_status(sql: str) -> str:
    """Defines the table `status`, which PROBLEMS and DESTINATIONS read."""
    return f"WITH status AS MATERIALIZED ({STATUS}) {sql}"


def with_details(connection: Connection, rows: list[Row]) -> list[Row]:
    """The last error of a webhook is by far the slowest column, so it is not part of the query that sorts all destinations."""
    names = [row["name"] for row in rows if row["kind"] == "webhook"]
    webhooks = {row["name"]: row for row in connection.execute(WEBHOOK_DETAILS, {"names": names})}
    return [row | webhooks.get(row["name"], {}) if row["kind"] == "webhook" else row for row in rows]
