
CREATE FUNCTION outbox.relay_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH lanes AS MATERIALIZED (
        -- The delay does not count from before the relay was created or resumed.
        SELECT s.*, coalesce(greatest(s.oldest_pending, r.created_at, r.resumed_at) < clock_timestamp() - max_delay, false)
                    AND s.oldest_pending IS NOT NULL AS late, outbox.relay_kind(r.options) AS kind
          FROM outbox.stats() AS s LEFT JOIN outbox.relay AS r ON r.name = s.relay
         WHERE NOT pg_is_in_recovery()
    )
    SELECT CASE WHEN l.state = 'failing' OR l.late AND l.state <> 'paused' THEN 'failing' ELSE 'degraded' END,
           CASE WHEN l.state = 'backing off' AND (l.kind <> 'broker' OR l.detail LIKE 'transform failed%') THEN 'handler unavailable'
                ELSE coalesce(trouble.problem, 'behind') END,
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
    SELECT 'degraded', 'dead events', l.relay, NULL, format('%s: see outbox.dead_letters', l.dead)
      FROM lanes AS l
     WHERE l.dead > 0
    UNION ALL
    SELECT 'degraded', 'parked events', r.name, NULL, format('%s, the oldest since %s: see outbox.parked', count(*), min(p.parked_at))
      FROM outbox.parked AS p
      JOIN outbox.relay AS r USING (relay_id)
     WHERE p.state = 'parked'
     GROUP BY r.name
    HAVING min(p.parked_at) < clock_timestamp() - max_delay
$$;
COMMENT ON FUNCTION outbox.relay_problems IS 'The part of outbox.problems() that concerns lanes and their parked events.';
REVOKE ALL ON FUNCTION outbox.relay_problems FROM PUBLIC;
