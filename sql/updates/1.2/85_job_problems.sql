
-- A later job with the same table and receiver replaces a failed one, whatever its filter, which may have been the fault.
CREATE FUNCTION outbox.job_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'job failed', NULL, NULL::smallint, format('%s of the jobs in outbox.jobs, such as job %s', count(*), min(job_id))
      FROM outbox.job AS j
     WHERE state = 'failed' AND dismissed_at IS NULL
       AND NOT EXISTS (SELECT FROM outbox.job AS later
                        WHERE later.job_id > j.job_id AND later.relay_id = j.relay_id
                          AND later.state <> 'cancelled'
                          AND (later.target, later.webhook_id) IS NOT DISTINCT FROM (j.target, j.webhook_id))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.job_problems IS 'The part of outbox.problems() that concerns backfills and replays.';
REVOKE ALL ON FUNCTION outbox.job_problems FROM PUBLIC;
