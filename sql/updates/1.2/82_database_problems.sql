
CREATE FUNCTION outbox.database_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'capture failures', NULL, NULL::smallint, format('%s changes went on without their events: outbox.reconcile() emits them', count(*))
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
    SELECT 'failing', 'disk full', NULL, NULL, format('%s are free on the disk of the log, which has %s', pg_size_pretty(free), pg_size_pretty(outbox.log_size()))
      FROM outbox.free_disk_space('outbox.event_0') AS free
     WHERE free < 4 * 1024 * 1024
$$;
COMMENT ON FUNCTION outbox.database_problems IS 'The part of outbox.problems() that concerns capture and retention.';
REVOKE ALL ON FUNCTION outbox.database_problems FROM PUBLIC;
