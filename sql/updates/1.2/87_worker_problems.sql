
CREATE FUNCTION outbox.worker_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'no keeper', NULL, NULL::smallint,
           'no lane is started in this database: see outbox_relay.databases, outbox_relay.max_lanes and the server''s log'
     WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM outbox.workers() WHERE kind = 'keeper' AND NOT failed)
    UNION ALL
    -- Short waits are normal while workers take turns.
    SELECT CASE WHEN max(waited) > max_delay THEN 'failing' ELSE 'degraded' END, 'no worker slot', NULL, NULL,
           format('%s of the workers, such as %s, waited for up to %s: set max_worker_processes to at least %s',
                  count(*), min(concat(kind, ' ' || name, '/' || lane)), date_trunc('second', max(waited)), max(processes_needed))
      FROM outbox.workers()
     WHERE waited > least(max_delay, '30 seconds')
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.worker_problems IS 'The part of outbox.problems() that concerns the keeper and worker slots.';
REVOKE ALL ON FUNCTION outbox.worker_problems FROM PUBLIC;
