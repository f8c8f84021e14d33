
CREATE OR REPLACE FUNCTION outbox.problems(
    max_delay    interval DEFAULT '5 minutes',
    OUT severity text,
    OUT problem  text,
    OUT relay    text,
    OUT lane     smallint,
    OUT detail   text
) RETURNS SETOF record
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS $problems$
    WITH lanes AS MATERIALIZED (
        -- The delay does not count from before the relay was created or resumed.
        SELECT s.*, coalesce(greatest(s.oldest_pending, r.created_at, r.resumed_at) < clock_timestamp() - max_delay, false)
                    AND s.oldest_pending IS NOT NULL AS late, r.options ?| '{handler, webhooks}' AS has_handler
          FROM outbox.stats() AS s LEFT JOIN outbox.relay AS r ON r.name = s.relay
         WHERE NOT pg_is_in_recovery()
    )
    SELECT CASE WHEN l.state = 'failing' OR l.late AND l.state <> 'paused' THEN 'failing' ELSE 'degraded' END,
           CASE WHEN l.has_handler AND l.state = 'backing off' THEN 'handler unavailable' ELSE coalesce(trouble.problem, 'behind') END,
           l.relay, l.lane,
           concat_ws('; ', l.detail, CASE WHEN l.backlog > 0
                                          THEN format('%s events wait, the oldest since %s', l.backlog, l.oldest_pending) END)
      FROM lanes AS l
      LEFT JOIN (VALUES ('unconfigured',      'no broker'),
                        ('connecting',        'broker away'),
                        ('backing off',       'broker away'),
                        ('waiting for lease', 'no lease'),
                        ('blocked',           'broker blocks'),
                        ('waiting for queue', 'consumers behind'),
                        ('holding',           'held'),
                        ('probing',           'held'),
                        ('paused',            'paused'),
                        ('stopped',           'no worker'),
                        ('failing',           'lane fails')) AS trouble (state, problem) USING (state)
     WHERE l.late
        OR CASE l.state WHEN 'connecting' THEN l.last_error_at > l.since - interval '1 minute' -- not the first try
                        WHEN 'stopped' THEN l.backlog > 0
                        ELSE trouble.problem IS NOT NULL END
    UNION ALL
    SELECT 'degraded', 'dead events', l.relay, NULL, format('%s: outbox.redrive() or outbox.discard() decides about them', l.dead)
      FROM lanes AS l
     WHERE l.dead > 0
    UNION ALL
    SELECT 'degraded', 'parked events', r.name, NULL, format('%s, the oldest since %s: see outbox.parked', count(*), min(p.parked_at))
      FROM outbox.parked AS p
      JOIN outbox.relay AS r USING (relay_id)
     WHERE p.state = 'parked'
     GROUP BY r.name
    HAVING min(p.parked_at) < clock_timestamp() - max_delay
    UNION ALL
    SELECT 'degraded', 'capture failures', NULL, NULL, format('%s changes went on without their events: outbox.reconcile() emits them', count(*))
      FROM outbox.capture_failure
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'archive fails', NULL, NULL,
           string_agg(format('slice %s, %s times in a row: %s', slice, failures, error), '; ' ORDER BY slice)
      FROM outbox.archiving
     WHERE failures > 0 AND done_at IS NULL AND outbox.kept_by(slice) @> '{archive}'
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'log full', NULL, NULL, 'no slice is free, so the log grows where it is: outbox.slices says what keeps each'
     WHERE outbox.turn_due() AND NOT EXISTS (SELECT FROM outbox.slice WHERE until IS NULL AND NOT writing)
    UNION ALL
    SELECT 'degraded', 'events soon lost', r.name, NULL::smallint,
           format('the log has %s, and above %s the relay loses what it has not settled', pg_size_pretty(outbox.log_size()),
                  pg_size_pretty(outbox.max_retained(r.options)))
      FROM outbox.relay AS r
     WHERE outbox.log_size() > 0.7 * outbox.max_retained(r.options)
       AND EXISTS (SELECT FROM outbox.slice AS s CROSS JOIN LATERAL outbox.unsettled_in(s.slice) AS u
                    WHERE s.until IS NOT NULL AND u.relay_id = r.relay_id)
    UNION ALL
    SELECT 'degraded', 'no keeper', NULL, NULL, 'no lane is started in this database: see outbox_relay.databases, max_worker_processes and the server''s log'
     WHERE NOT pg_is_in_recovery()
       AND NOT EXISTS (SELECT FROM pg_stat_activity
                        WHERE datname = current_database() AND backend_type = 'outbox_relay keeper')
    UNION ALL
    SELECT CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.problem, s.inbox, NULL, p.detail
      FROM outbox.inbox_stats() AS s
      JOIN outbox.inbox AS i ON i.name = s.inbox
     CROSS JOIN LATERAL (SELECT clock_timestamp() - greatest(s.since, i.created_at, pg_postmaster_start_time())) AS state (age)
     CROSS JOIN LATERAL (VALUES
           ('inbox stalled', s.state NOT IN ('idle', 'relaying', 'paused') AND (s.state NOT IN ('stopped', 'starting', 'holding') OR age > '2 seconds'),
                             s.state = 'failing' OR age > max_delay, concat_ws(': ', s.state, s.detail)),
           ('inbox behind', s.state = 'relaying' AND age > max_delay, false, format('the queue has not been empty since %s', s.since)),
           ('inbox paused', s.state = 'paused', false, s.detail),
           ('inbox failures', s.dead > 0 OR s.oldest_parked < clock_timestamp() - max_delay, false,
                              format('%s dead and %s parked events: see outbox.inbox_parked', s.dead, s.parked))
           ) AS p (problem, present, failing, detail)
     WHERE p.present AND NOT pg_is_in_recovery()
    UNION ALL
    SELECT 'degraded', p.problem, NULL, NULL, format('%s in outbox.webhooks, such as "%s"', count(*), min(w.name))
      FROM outbox.webhooks AS w
     CROSS JOIN LATERAL (VALUES
           ('webhook failures', w.state = 'disabled' OR w.dead > 0 OR w.state = 'failing' AND w.since < clock_timestamp() - max_delay),
           ('webhooks restored', w.pause_reason = 'restored or copied'),
           ('webhook overflow', w.dropped_at IS NOT NULL)) AS p (problem, present)
     WHERE p.present
     GROUP BY p.problem
    $problems$;
