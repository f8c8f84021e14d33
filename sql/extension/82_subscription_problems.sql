
-- Problems of a logical replica.

CREATE OR REPLACE FUNCTION outbox.capturing_tables() RETURNS TABLE (relid oid, captures_replicated boolean)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT tgrelid, bool_or(tgenabled IN ('A', 'R')) FROM pg_trigger
     WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.capture_list'::regproc, 'outbox.adopted_row'::regproc) GROUP BY 1
$$;
COMMENT ON FUNCTION outbox.capturing_tables IS
    'Internal. Returns the tables that have capture triggers, and whether these fire for replicated changes.';

-- A subscription matters if its changes make events. One that has tracked tables is about to, so its copies matter already.
CREATE OR REPLACE FUNCTION outbox.captured_subscriptions(or_pending boolean DEFAULT false)
    RETURNS TABLE (subid oid, subname text, subenabled boolean, applies_early boolean)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT s.oid, subname::text, subenabled, subtwophasestate <> 'd' OR substream::text = 'p'
      FROM pg_subscription AS s
     WHERE NOT pg_is_in_recovery()
       AND s.oid IN (SELECT srsubid FROM outbox.installation AS i, pg_subscription_rel
                       LEFT JOIN outbox.capturing_tables() AS t ON relid = srrelid
                      WHERE srrelid NOT IN (SELECT seqrelid FROM pg_sequence)
                        AND (i.captures_replicated OR t.captures_replicated OR (or_pending AND relid IS NOT NULL)))
$$;
COMMENT ON FUNCTION outbox.captured_subscriptions IS 'Internal. Returns the subscriptions of this database whose changes make events.';

-- A source that is put back to a disk snapshot still has the slot, and skips all changes up to the position that the subscription
-- had reached. Once it has passed that position, nothing shows the loss. So the keeper asks after each new connection of the
-- subscription's worker, whether or not anyone calls outbox.health(), and stores the answer.
CREATE OR REPLACE FUNCTION outbox.watch_sources() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    subscription record;
BEGIN
    DELETE FROM outbox.rewound_source WHERE subid NOT IN (SELECT oid FROM pg_subscription);
    FOR subscription IN
        SELECT subid, subname, (SELECT coalesce(max(backend_start), '-infinity') FROM pg_stat_subscription AS w JOIN pg_stat_activity USING (pid)
                                 WHERE w.subid = s.subid AND relid IS NULL AND received_lsn IS NOT NULL) AS connected_at
          FROM outbox.captured_subscriptions() AS s WHERE subid NOT IN (SELECT subid FROM outbox.rewound_source)
    LOOP
        IF outbox.is_source_rewound(subscription.subid, subscription.connected_at) THEN
            INSERT INTO outbox.rewound_source VALUES (subscription.subid);
            RAISE WARNING 'outbox_relay: the source of subscription "%" has gone back to an earlier state, and changes are skipped', subscription.subname
                  USING HINT = 'Subscribe again, and reconcile.';
        END IF;
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.watch_sources IS 'Internal. Maintains outbox.rewound_source.';

-- The worker exits at an error, and starts again after a few seconds. So an error counts until a worker has committed, or has
-- stayed connected with nothing to apply.
CREATE OR REPLACE FUNCTION outbox.stall_of(subscription oid, is_enabled boolean, max_delay interval)
    RETURNS TABLE (is_failing boolean, detail text)
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH found AS (
        SELECT min(detail) FILTER (WHERE finding = 'error')
                   || coalesce('; unless a column was renamed, run this here: '
                               || min(detail) FILTER (WHERE finding = 'missing columns'), '') AS error,
               min(since) FILTER (WHERE finding = 'error') < clock_timestamp() - max_delay AS error_is_old,
               bool_or(finding = 'lost slot') AS has_lost_slot,
               bool_or(finding = 'rewound') OR subscription IN (SELECT subid FROM outbox.rewound_source) AS is_rewound,
               clock_timestamp() - min(since) FILTER (WHERE finding = 'delay') AS delay
          FROM outbox.subscription_findings(subscription) WHERE relid = 0
    ), worker AS (
        SELECT count(*) > 0 AS runs, max(last_msg_receipt_time) AS heard_at, min(l.waitstart) AS blocked_since,
               min(array_to_string(pg_blocking_pids(l.pid), ', ')) AS blockers,
               bool_or(received_lsn IS NOT NULL AND backend_xid IS NULL AND backend_start < clock_timestamp() - interval '3 seconds')
                   AS is_at_rest
          FROM pg_stat_subscription AS w JOIN pg_stat_activity AS a USING (pid)
          LEFT JOIN pg_locks AS l ON l.pid = w.pid AND NOT l.granted
         WHERE w.subid = subscription AND w.relid IS NULL
    )
    SELECT is_failing, detail FROM found, worker, LATERAL (VALUES
           (0, is_rewound, true, 'the source has gone back to an earlier state, and changes since are lost: subscribe again, and reconcile'),
           (1, has_lost_slot, true, 'the slot at the source is lost, and so are the changes since: subscribe again, and reconcile'),
           (2, NOT is_enabled, error_is_old, concat_ws('; ', 'the source keeps its WAL until the subscription is enabled', error)),
           (3, blocked_since < clock_timestamp() - max_delay, true, format('its worker waits for a lock of process %s', blockers)),
           (4, error IS NOT NULL AND is_at_rest IS NOT TRUE, error_is_old, error),
           (5, delay > max_delay, true, format('changes arrive %s after their commit', date_trunc('second', delay))),
           -- An idle source answers twice in each wal_receiver_timeout, which is a minute by default.
           (6, heard_at < clock_timestamp() - greatest(max_delay, '1 minute'), true,
               format('its worker has received nothing since %s', heard_at)),
           (7, NOT runs, false, 'its worker is not running: see the server''s log and max_logical_replication_workers')
           ) AS causes (rank, present, is_failing, detail)
     WHERE present ORDER BY rank LIMIT 1
$$;
COMMENT ON FUNCTION outbox.stall_of IS 'Internal. Returns the main reason why a subscription applies no changes, if there is one.';

CREATE OR REPLACE FUNCTION outbox.apply_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN is_failing THEN 'failing' ELSE 'degraded' END,
           CASE WHEN subenabled THEN 'subscription stalled' ELSE 'subscription disabled' END, subname, NULL::smallint, detail
      FROM outbox.captured_subscriptions(), outbox.stall_of(subid, subenabled, max_delay)
$$;
COMMENT ON FUNCTION outbox.apply_problems IS 'Internal. Returns the subscriptions that apply no changes.';

CREATE OR REPLACE FUNCTION outbox.copy_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN since < clock_timestamp() - max_delay THEN 'failing' ELSE 'degraded' END, 'subscription stalled', subname,
           NULL::smallint, format('the initial copy of table %s fails: %s', relid::regclass, detail)
      FROM outbox.captured_subscriptions(or_pending => true), outbox.subscription_findings(subid), pg_subscription_rel
     WHERE subenabled AND (srsubid, srrelid) = (subid, relid) AND srsubstate IN ('i', 'd', 'f')
$$;
COMMENT ON FUNCTION outbox.copy_problems IS 'Internal. Returns the tables whose initial copy fails.';

CREATE OR REPLACE FUNCTION outbox.mismatch_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, 'subscription mismatch', subname, NULL::smallint, p.detail
      FROM outbox.captured_subscriptions(), LATERAL (
           SELECT CASE finding WHEN 'unpublished table' THEN 'failing' ELSE 'degraded' END,
                  CASE finding WHEN 'unpublished table'
                               THEN format('the source no longer publishes table %s, so its changes are lost', detail)
                               ELSE detail END
             FROM outbox.subscription_findings(subid) WHERE finding IN ('unpublished table', 'other type', 'gap')
           UNION ALL
           SELECT 'degraded', 'it has two_phase or parallel streaming, which can stall it'
             FROM outbox.installation WHERE applies_early AND captures_replicated
           UNION ALL
           SELECT 'degraded', 'this minor release of PostgreSQL skips a transaction if a rule fails at its commit: update the server'
            WHERE outbox.skips_failed_commits()) AS p (severity, detail)
$$;
COMMENT ON FUNCTION outbox.mismatch_problems IS 'Internal. Returns the reasons why a running subscription may make wrong events, or none.';

-- A subscription has either a partitioned table or its partitions.
CREATE OR REPLACE FUNCTION outbox.unreplicated_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'table not replicated', NULL, NULL::smallint,
           format('no subscription has %s of the tracked or adopted tables, such as %s', count(*), min(c.oid::regclass::text))
      FROM outbox.capturing_tables() AS t JOIN pg_class AS c ON c.oid = relid
     WHERE t.captures_replicated AND relkind <> 'p' AND (SELECT captures_replicated FROM outbox.installation)
       AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = c.oid OR srrelid IN (SELECT pg_partition_ancestors(c.oid)))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.unreplicated_problems IS 'Internal. Reports the tables with capture triggers that are in no subscription.';

CREATE OR REPLACE FUNCTION outbox.subscription_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT * FROM (SELECT * FROM outbox.apply_problems(max_delay)
                   UNION ALL SELECT * FROM outbox.copy_problems(max_delay)
                   UNION ALL SELECT * FROM outbox.mismatch_problems()
                   UNION ALL SELECT * FROM outbox.unreplicated_problems()) AS problems
     -- Most databases are no replicas, and need not plan these queries.
     WHERE EXISTS (SELECT FROM pg_subscription_rel) OR (SELECT captures_replicated FROM outbox.installation);
END $$;
COMMENT ON FUNCTION outbox.subscription_problems IS 'Internal. The part of outbox.problems() that concerns logical replicas.';
