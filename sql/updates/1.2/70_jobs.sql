
ALTER TABLE outbox.job ADD dismissed_at timestamptz;
COMMENT ON COLUMN outbox.job.dismissed_at IS 'When outbox.cancel_job() was called for this failed job. Health no longer reports it then.';

CREATE OR REPLACE FUNCTION outbox.cancel_job(job_id bigint) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    was_running boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM outbox.job AS j WHERE j.job_id = $1) THEN
        RAISE undefined_object USING MESSAGE = format('job %s does not exist', $1), HINT = 'outbox.jobs lists the jobs.';
    END IF;
    UPDATE outbox.job AS j SET state = 'cancelled', detail = NULL, finished_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'running';
    was_running := FOUND;
    UPDATE outbox.job AS j SET dismissed_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'failed';
    -- Live events of the same keys wait behind these.
    PERFORM outbox.discard(name, id, format('job %s was cancelled', $1)) FROM outbox.parked JOIN outbox.relay USING (relay_id)
      WHERE $1::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay') AND reason <> 'skipped';
    RETURN was_running;
END
$$;
