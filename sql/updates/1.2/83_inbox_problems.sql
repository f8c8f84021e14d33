
CREATE FUNCTION outbox.inbox_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.problem, s.inbox, NULL::smallint, p.detail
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
$$;
COMMENT ON FUNCTION outbox.inbox_problems IS 'The part of outbox.problems() that concerns inboxes.';
REVOKE ALL ON FUNCTION outbox.inbox_problems FROM PUBLIC;
