
ALTER TABLE outbox.job ADD dismissed_at timestamptz;
COMMENT ON COLUMN outbox.job.dismissed_at IS 'When outbox.cancel_job() was called for this failed job. Health no longer reports it then.';

ALTER TABLE outbox.job ADD sqlstate text;
COMMENT ON COLUMN outbox.job.sqlstate IS 'Not null if detail is an error of the backfill''s filter, rule or casts, which may quote rows.';
UPDATE outbox.job SET sqlstate = 'unknown' WHERE target IS NOT NULL AND state = 'failed';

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
     CROSS JOIN LATERAL (SELECT nullif(done, 0) / greatest(extract(epoch FROM coalesce(finished_at, clock_timestamp()) - started_at), 0.001)) AS a (rate);

ALTER TABLE outbox.webhook_delivery ADD job_id bigint;
COMMENT ON COLUMN outbox.webhook_delivery.job_id IS 'The backfill or replay that wrote the event.';
-- A delivery's id is above that of its event if a later event was queued first, so the message ID connects the two.
-- An event's id is a clock in microseconds, so the index finds the part of the log that was written while a job ran.
-- Deliveries get no job if the system clock was set back during or shortly before it. cancel_job() then keeps them, as in 1.1.
-- Tracked writes wait for this query, so the settings rule out a scan of the log and a quadratic join, whatever the statistics say.
CREATE FUNCTION outbox.link_deliveries_to_jobs() RETURNS void
    LANGUAGE sql SET enable_seqscan = off SET enable_nestloop = off SET jit = off AS $$
    WITH job_event AS MATERIALIZED (
        SELECT j.job_id, j.webhook_id, e.id, e.message_id
          FROM outbox.job AS j
         CROSS JOIN LATERAL (
               SELECT id, coalesce(headers ->> 'outbox-message-id', event_id::text) AS message_id FROM outbox.event
                WHERE id BETWEEN (extract(epoch FROM j.started_at) * 1000000)::bigint
                             AND coalesce((extract(epoch FROM j.finished_at + interval '1 second') * 1000000)::bigint, 9223372036854775807)
                  AND coalesce(headers ->> 'outbox-replay', headers ->> 'outbox-backfill') = j.job_id::text
               OFFSET 0) AS e  -- OFFSET keeps the subquery from being merged, so it runs once per job
         WHERE j.webhook_id = ANY (ARRAY(SELECT DISTINCT webhook_id FROM outbox.webhook_delivery))
    ), link AS (
        SELECT DISTINCT ON (d.webhook_id, d.id) d.webhook_id, d.id, e.job_id
          FROM job_event AS e
          JOIN outbox.webhook_delivery AS d ON (d.webhook_id, d.message_id::text) = (e.webhook_id, e.message_id) AND e.id <= d.id
         ORDER BY d.webhook_id, d.id, e.id DESC
    )
    UPDATE outbox.webhook_delivery AS d SET job_id = link.job_id FROM link WHERE (d.webhook_id, d.id) = (link.webhook_id, link.id)
$$;
SELECT outbox.link_deliveries_to_jobs();
DROP FUNCTION outbox.link_deliveries_to_jobs();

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
    PERFORM outbox.lock_webhook(w.name) FROM outbox.webhook AS w JOIN outbox.job AS j USING (webhook_id) WHERE j.job_id = $1;
    DELETE FROM outbox.webhook_delivery AS d USING outbox.job AS j WHERE j.job_id = $1 AND (d.webhook_id, d.job_id) = (j.webhook_id, $1) AND dead;
    PERFORM outbox.wake_workers();
    RETURN was_running;
END
$$;
