
-- Backfills and replays.

CREATE OR REPLACE FUNCTION outbox.backfill(target regclass, options jsonb DEFAULT '{}') RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_backfill';
COMMENT ON FUNCTION outbox.backfill IS
    'Starts sending the existing rows of a tracked table to one relay or webhook. Returns the job_id.';

CREATE OR REPLACE FUNCTION outbox.replay(relay text, options jsonb) RETURNS bigint
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_replay';
COMMENT ON FUNCTION outbox.replay IS 'Starts resending the retained events of a time range. Returns the job_id.';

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
    PERFORM outbox.discard_relay_events(name, id, format('job %s was cancelled', $1), NULL)
       FROM outbox.parked JOIN outbox.relay USING (relay_id)
      WHERE $1::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay') AND reason <> 'skipped';
    PERFORM outbox.discard_deliveries(outbox.lock_webhook(w.name), NULL, 'infinity', $1)
       FROM outbox.webhook AS w JOIN outbox.job AS j USING (webhook_id) WHERE j.job_id = $1;
    PERFORM outbox.wake_workers();
    RETURN was_running;
END
$$;
COMMENT ON FUNCTION outbox.cancel_job IS
    'Stops a backfill or replay, and discards its parked and dead events. Returns false if it had already finished.';

CREATE OR REPLACE VIEW outbox.jobs AS
    SELECT job_id, CASE WHEN target IS NULL THEN 'replay' ELSE 'backfill' END AS kind, target::regclass, r.name AS relay,
           j.options ->> 'webhook' AS webhook, j.options, state,
           CASE WHEN detail IS NULL AND state = 'running' AND done = 0 THEN 'waiting to start'
                WHEN detail IS NULL OR sqlstate IS NULL OR pg_has_role(owner, 'USAGE') OR has_table_privilege('outbox.event'::regclass, 'SELECT')
                THEN detail
                ELSE format('backfill failed (SQLSTATE %s)', sqlstate) END AS detail,
           done, CASE state WHEN 'done' THEN done ELSE greatest(total, done) END AS total, emitted, round(rate, 1) AS rate,
           CASE WHEN state = 'running' AND done BETWEEN 1 AND total THEN ceil((total - done) / greatest(rate, 0.01)) * interval '1 second' END AS time_left,
           started_at, finished_at
      FROM outbox.job AS j LEFT JOIN outbox.relay AS r USING (relay_id)
     CROSS JOIN LATERAL (SELECT nullif(done, 0) / greatest(extract(epoch FROM coalesce(finished_at, clock_timestamp()) - started_at), 0.001)) AS a (rate)
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.jobs IS 'The progress of backfills and replays.';
