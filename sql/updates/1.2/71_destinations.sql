
CREATE VIEW outbox.destinations AS
    -- A relay shows the lane that is furthest from working.
    SELECT 'relay' AS kind, relay AS name, (array_agg(state ORDER BY rank, lane))[1] AS state, (array_agg(detail ORDER BY rank, lane))[1] AS detail,
           sum(backlog + parked)::bigint AS backlog,
           least(min(oldest_pending), (SELECT min(p.created_at) FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
                                        WHERE r.name = s.relay AND p.state = 'parked')) AS oldest_pending,
           sum(dead)::bigint AS dead,
           sum(confirmed) FILTER (WHERE relay <> 'outbox.webhooks')::bigint AS delivered, -- each webhook counts its own
           (array_agg(last_error ORDER BY last_error_at DESC NULLS LAST))[1] AS last_error
      FROM outbox.stats() AS s, LATERAL (SELECT CASE state WHEN 'failing' THEN 0 WHEN 'relaying' THEN 2 WHEN 'idle' THEN 3 ELSE 1 END) AS l (rank)
     GROUP BY relay
    UNION ALL
    SELECT 'webhook', name, state, pause_reason, backlog,
           CASE WHEN backlog > 0 THEN (SELECT min(queued_at) FROM outbox.webhook_delivery AS d WHERE d.webhook_id = w.webhook_id AND NOT d.dead) END,
           dead, delivered, last_error
      FROM outbox.webhooks AS w
    UNION ALL
    SELECT 'inbox', inbox, state, detail, parked, oldest_parked, dead, handled, last_error FROM outbox.inbox_stats()
    UNION ALL
    SELECT 'pull', source, state, detail, NULL, NULL, dead, pulled, last_error FROM outbox.pull_stats();
COMMENT ON VIEW outbox.destinations IS 'The state, backlog and dead letters of each relay, webhook, inbox and pull.';

REVOKE ALL ON outbox.destinations FROM PUBLIC;
GRANT SELECT ON outbox.destinations TO pg_monitor;
