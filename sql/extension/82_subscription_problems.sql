
-- Problems of a logical replica.

-- A subscription matters if its changes make events. Its worker exits at an error, and starts again after a few seconds. So an
-- error counts until a worker has committed, or has stayed connected with nothing to apply.
CREATE OR REPLACE FUNCTION outbox.subscription_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH triggers AS (
        SELECT tgrelid, bool_or(tgenabled IN ('A', 'R')) AS fires FROM pg_trigger
         WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.capture_list'::regproc, 'outbox.adopted_row'::regproc) GROUP BY 1
    ), subscriptions AS MATERIALIZED (
        SELECT s.oid AS subid, subname::text, subenabled, subtwophasestate <> 'd' OR substream::text = 'p' AS applies_early,
               captures_replicated OR coalesce(fires, false) AS is_captured
          FROM pg_subscription AS s, outbox.installation,
               LATERAL (SELECT count(*), bool_or(fires) FROM pg_subscription_rel LEFT JOIN triggers ON tgrelid = srrelid
                         WHERE srsubid = s.oid) AS subscribed (tables, fires)
         WHERE tables > 0 AND (captures_replicated OR fires IS NOT NULL) AND NOT pg_is_in_recovery()
    ), findings AS MATERIALIZED (
        SELECT subid, f.*, since < clock_timestamp() - max_delay AS is_old FROM subscriptions, outbox.subscription_findings(subid) AS f
    )
    SELECT CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END,
           CASE WHEN s.subenabled THEN 'subscription stalled' ELSE 'subscription disabled' END, s.subname, NULL::smallint, p.detail
      FROM subscriptions AS s
      LEFT JOIN findings AS e ON (e.subid, e.finding, e.relid) = (s.subid, 'error', 0)
      LEFT JOIN findings AS missing ON (missing.subid, missing.finding) = (s.subid, 'missing columns')
      LEFT JOIN findings AS lost ON (lost.subid, lost.finding) = (s.subid, 'lost slot')
      LEFT JOIN findings AS delay ON (delay.subid, delay.finding) = (s.subid, 'delay')
     CROSS JOIN LATERAL (SELECT e.detail || coalesce('; unless a column was renamed, run this here: ' || missing.detail, '')) AS error (cause)
     CROSS JOIN LATERAL (
           SELECT count(*) > 0, max(last_msg_receipt_time), min(l.waitstart), min(array_to_string(pg_blocking_pids(l.pid), ', ')),
                  bool_or(received_lsn IS NOT NULL AND backend_xid IS NULL AND backend_start < clock_timestamp() - interval '3 seconds')
             FROM pg_stat_subscription AS w JOIN pg_stat_activity AS a USING (pid)
             LEFT JOIN pg_locks AS l ON l.pid = w.pid AND NOT l.granted
            WHERE w.subid = s.subid AND w.relid IS NULL) AS w (runs, heard_at, blocked_since, blockers, is_at_rest)
     CROSS JOIN LATERAL (
           SELECT * FROM (VALUES
                  (1, lost.since IS NOT NULL, true, 'the slot at the source is lost, and so are the changes since: subscribe again, and reconcile'),
                  (2, NOT s.subenabled, e.is_old, concat_ws('; ', 'the source keeps its WAL until the subscription is enabled', cause)),
                  (3, blocked_since < clock_timestamp() - max_delay, true, format('its worker waits for a lock of process %s', blockers)),
                  (4, cause IS NOT NULL AND is_at_rest IS NOT TRUE, e.is_old, cause),
                  (5, delay.is_old, true, format('changes arrive %s after their commit', date_trunc('second', clock_timestamp() - delay.since))),
                  -- An idle source answers twice in each wal_receiver_timeout, which is a minute by default.
                  (6, heard_at < clock_timestamp() - greatest(max_delay, '1 minute'), true,
                      format('its worker has received nothing since %s', heard_at)),
                  (7, NOT runs, false, 'its worker is not running: see the server''s log and max_logical_replication_workers')
                  ) AS causes (rank, present, failing, detail)
            WHERE present ORDER BY rank LIMIT 1) AS p
     WHERE s.is_captured
    UNION ALL
    SELECT CASE WHEN e.is_old THEN 'failing' ELSE 'degraded' END, 'subscription stalled', s.subname, NULL,
           format('the initial copy of table %s fails: %s', e.relid::regclass, e.detail)
      FROM subscriptions AS s JOIN findings AS e USING (subid) JOIN pg_subscription_rel ON (srsubid, srrelid) = (e.subid, e.relid)
     WHERE s.subenabled AND srsubstate IN ('i', 'd', 'f')
    UNION ALL
    SELECT CASE finding WHEN 'other type' THEN 'degraded' ELSE 'failing' END, 'subscription mismatch', subname, NULL,
           CASE finding WHEN 'other type' THEN detail ELSE format('the source no longer publishes table %s, so its changes are lost', detail) END
      FROM subscriptions JOIN findings USING (subid)
     WHERE is_captured AND finding IN ('unpublished table', 'other type')
    UNION ALL
    SELECT 'degraded', 'subscription mismatch', subname, NULL, 'it has two_phase or parallel streaming, which can stall it'
      FROM subscriptions, outbox.installation WHERE applies_early AND captures_replicated
    UNION ALL
    -- A subscription has either a partitioned table or its partitions.
    SELECT 'degraded', 'table not replicated', NULL, NULL,
           format('no subscription has %s of the tracked or adopted tables, such as %s', count(*), min(tgrelid::regclass::text))
      FROM triggers JOIN pg_class AS c ON c.oid = tgrelid
     WHERE fires AND relkind <> 'p' AND (SELECT captures_replicated FROM outbox.installation)
       AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = tgrelid OR srrelid IN (SELECT pg_partition_ancestors(tgrelid)))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.subscription_problems IS 'Internal. The part of outbox.problems() that concerns logical replicas.';
