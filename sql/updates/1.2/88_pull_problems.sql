
CREATE FUNCTION outbox.pull_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.problem, s.source, NULL::smallint, p.detail
      FROM outbox.pull_stats() AS s
     CROSS JOIN LATERAL (VALUES
           ('pull stalled', s.state IN ('backing off', 'failing') OR s.state <> 'paused' AND s.lag > max_delay,
                            s.state = 'failing' OR s.lag > max_delay,
                            format('not caught up for %s: %s', date_trunc('second', s.lag), concat_ws(': ', s.state, s.detail))),
           ('pull paused', s.state = 'paused', false, s.detail),
           ('pull failures', s.dead > 0, false, format('%s invalid rows: see outbox.dead_letters', s.dead))
           ) AS p (problem, present, failing, detail)
     WHERE p.present AND NOT pg_is_in_recovery()
$$;
COMMENT ON FUNCTION outbox.pull_problems IS 'The part of outbox.problems() that concerns adopted foreign tables.';
REVOKE ALL ON FUNCTION outbox.pull_problems FROM PUBLIC;
