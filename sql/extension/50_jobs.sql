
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

-- A job can end while its operator decides to cancel it. Its dead letters are then all that is missing, so they must stay.
CREATE OR REPLACE FUNCTION outbox.cancel_job(job_id bigint) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM outbox.job AS j WHERE j.job_id = $1) THEN
        RAISE undefined_object USING MESSAGE = format('job %s does not exist', $1), HINT = 'outbox.jobs lists the jobs.';
    END IF;
    UPDATE outbox.job AS j SET state = 'cancelled', detail = NULL, finished_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'running';
    IF NOT FOUND THEN
        UPDATE outbox.job AS j SET dismissed_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'failed' AND dismissed_at IS NULL;
        RETURN false;
    END IF;
    -- Live events of the same keys wait behind these.
    PERFORM outbox.discard_relay_events(name, id, format('job %s was cancelled', $1), NULL)
       FROM outbox.parked JOIN outbox.relay USING (relay_id)
      WHERE $1::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay') AND reason <> 'skipped';
    -- The worker discards the rest. It also takes the dead copies of a replay, which traces must tell from their originals.
    PERFORM outbox.discard_deliveries(outbox.lock_webhook(w.name), NULL, 'infinity', $1)
       FROM outbox.webhook AS w JOIN outbox.job AS j USING (webhook_id) WHERE j.job_id = $1 AND j.target IS NOT NULL;
    INSERT INTO outbox.webhook_change (webhook_id, retry, cancelled_job)
    SELECT outbox.lock_webhook(w.name), false, $1 FROM outbox.webhook AS w JOIN outbox.job AS j USING (webhook_id) WHERE j.job_id = $1;
    PERFORM outbox.wake_workers();
    RETURN true;
END
$$;
COMMENT ON FUNCTION outbox.cancel_job IS
    'Stops a running backfill or replay, and discards its parked and dead events. If the job has already ended, it discards '
    'nothing, dismisses a failure, and returns false.';

-- Only the worker for webhooks may call this, because it has pending deliveries in memory too.
CREATE OR REPLACE FUNCTION outbox.discard_job_deliveries(webhook_id bigint, job_id bigint) RETURNS SETOF uuid
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
DECLARE
    job CONSTANT outbox.job := (SELECT j FROM outbox.job AS j WHERE j.job_id = $2);
    first_id CONSTANT bigint := extract(epoch FROM job.started_at) * 1000000;
    first_deferred CONSTANT bigint := (SELECT min(lowest_id) FROM outbox.webhook_deferred AS d WHERE d.webhook_id = $1);
    events uuid[];
    pending uuid[];
BEGIN
    WITH gone AS (DELETE FROM outbox.webhook_delivery AS d
                   WHERE (d.webhook_id = $1 AND dead OR d.webhook_id = $1 AND NOT dead) AND d.job_id = $2 AND NOT skipped
                  RETURNING message_id, event_id, dead)
    SELECT coalesce(array_agg(DISTINCT coalesce(event_id, message_id)), '{}'), array_agg(message_id) FILTER (WHERE NOT dead)
      INTO events, pending FROM gone;
    -- The UUID of a replayed copy leads to its original, which may well have been delivered.
    PERFORM outbox.record_undelivered($1, 'discarded', CASE
        WHEN job.target IS NOT NULL THEN ARRAY(SELECT outbox.event_number(unnest(events)))
        ELSE ARRAY(SELECT DISTINCT id FROM outbox.events_for_webhooks(first_id)
                    WHERE headers ->> 'outbox-replay' = $2::text
                      AND coalesce(headers ->> 'outbox-message-id', event_id::text) = ANY (events::text[])
                    ORDER BY id DESC LIMIT cardinality(events)) END);

    PERFORM outbox.remove_deferred($1, ARRAY(
                SELECT id FROM outbox.events_for_webhooks(greatest(first_id, first_deferred))
                 WHERE $2::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay')
                INTERSECT
                SELECT unnest(ids) FROM outbox.webhook_deferred AS d WHERE d.webhook_id = $1), 'discarded')
      WHERE first_deferred IS NOT NULL;
    RETURN QUERY SELECT unnest(pending);
END
$$;
COMMENT ON FUNCTION outbox.discard_job_deliveries IS
    'Internal. Deletes the pending, deferred and dead deliveries of a cancelled job, except skipped ones, and records them for '
    'traces. Returns the message IDs of the pending ones.';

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
