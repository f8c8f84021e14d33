"""The queries on destinations that several pages share."""

from outbox_relay.console.database import Row
from outbox_relay.console.queries import query

WEBHOOK_RELAY = "outbox.webhooks"
# Only its owner may backfill a table.
OWN_TABLES = "FROM outbox.rules JOIN pg_class AS c ON c.oid = target WHERE pg_has_role(relowner, 'USAGE')"
WORKING = "('paused', 'active', 'idle', 'relaying', 'throttled', 'unused')"      # or resting on purpose

# A webhook reports a loss as a problem until it is resumed. Its count of lost events stays.
# A relay or inbox whose events are parked is still "idle", so its state alone does not show that they fail.
# A relay changes its state with each attempt to connect, so its oldest event says better since when it fails.
# to_jsonb() reads the columns of version 1.4 where they exist.
DESTINATIONS = f"""
    SELECT kind, name, state, detail, backlog, now() - oldest_pending AS waiting, dead, delivered, last_error, last_error_at,
           consumer, host, workspace_id, project_id, coalesce(lost, 0) AS lost, coalesce(reports_loss, false) AS reports_loss,
           CASE kind WHEN 'inbox' THEN backlog ELSE coalesce(parked, 0) END AS parked,
           CASE WHEN state NOT IN {WORKING} THEN CASE kind WHEN 'relay' THEN least(since, oldest_pending) ELSE since END
                WHEN state <> 'paused' AND (parked > 0 OR kind = 'inbox') THEN oldest_pending END AS failing_since
      FROM (SELECT kind, name, state, detail, backlog, oldest_pending, dead, delivered, last_error,
                   (to_jsonb(d) ->> 'last_error_at')::timestamptz AS last_error_at, to_jsonb(d) ->> 'consumer' AS consumer
              FROM outbox.destinations AS d WHERE kind <> 'webhook'
            UNION ALL
            SELECT kind, name, state, detail, backlog, oldest_pending, dead, delivered, NULL, NULL, NULL
              FROM outbox.destinations WHERE kind = 'webhook') AS destinations
      LEFT JOIN (SELECT 'webhook', name, dropped, dropped_at IS NOT NULL, 0, since, host, workspace_id, project_id
                   FROM outbox.webhooks
                 UNION ALL
                 SELECT 'relay', relay, sum(discarded)::bigint, false, sum(parked)::bigint, min(since), NULL, NULL, NULL
                   FROM outbox.stats() GROUP BY relay
                 UNION ALL
                 SELECT 'inbox', inbox, 0, false, 0, since, NULL, NULL, NULL FROM outbox.inbox_stats()
                 UNION ALL
                 SELECT 'pull', source, 0, false, 0, now() - lag, NULL, NULL, NULL FROM outbox.pull_stats()
                ) AS more (kind, name, lost, reports_loss, parked, since, host, workspace_id, project_id) USING (kind, name)"""
# First what loses events, then what delivers nothing, then what delivers only some or late, and then what a user has chosen or
# has yet to clean up. Late is what outbox.problems() calls late.
WORST_FIRST = f"""
    ORDER BY reports_loss DESC,
             CASE WHEN state NOT IN {WORKING} THEN 1
                  WHEN state <> 'paused' AND (parked > 0 OR waiting > '5 minutes') THEN 2
                  WHEN state = 'paused' OR dead > 0 OR lost > 0 THEN 3 ELSE 4 END,
             state = 'disabled' DESC, backlog DESC NULLS LAST, dead DESC, kind, name"""
WEBHOOK_DETAILS = """
    SELECT name, last_error, (to_jsonb(w) ->> 'last_error_at')::timestamptz AS last_error_at, options
      FROM outbox.webhooks AS w WHERE name = ANY (%(names)s)"""


def with_details(rows: list[Row]) -> list[Row]:
    """The last error of a webhook is by far the slowest column, so it is not part of the query that sorts all destinations."""
    webhooks = {row["name"]: row for row in query(WEBHOOK_DETAILS, names=[row["name"] for row in rows if row["kind"] == "webhook"])}
    return [row | webhooks.get(row["name"], {}) if row["kind"] == "webhook" else row for row in rows]
