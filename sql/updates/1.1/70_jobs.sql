
-- Like the log, jobs are not dumped. The worker runs a backfill's SQL as `owner`, so only that role may write the row.
CREATE TABLE outbox.job (
    job_id      bigint      PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    options     jsonb       NOT NULL,
    relay_id    integer     NOT NULL,
    webhook_id  bigint,
    target      oid,
    owner       oid         CHECK (pg_has_role(owner, 'USAGE')),
    state       text        NOT NULL DEFAULT 'running' CHECK (state IN ('running', 'done', 'failed', 'cancelled')),
    detail      text,
    scan_key    text,
    scan_after  text,
    scan_last   text,
    done        bigint      NOT NULL DEFAULT 0,
    total       bigint      NOT NULL,
    emitted     bigint      NOT NULL DEFAULT 0,
    started_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    finished_at timestamptz
);
COMMENT ON TABLE outbox.job IS 'Backfills and replays with their positions. A replay has no target. See the view outbox.jobs.';
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.job FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.job ENABLE REPLICA TRIGGER skip_replicated_row;

CREATE VIEW outbox.jobs AS
    SELECT job_id, CASE WHEN target IS NULL THEN 'replay' ELSE 'backfill' END AS kind, target::regclass, r.name AS relay,
           j.options ->> 'webhook' AS webhook, j.options, state,
           CASE WHEN state = 'running' AND done = 0 THEN coalesce(detail, 'waiting to start') ELSE detail END AS detail,
           done, CASE state WHEN 'done' THEN done ELSE greatest(total, done) END AS total, emitted, round(rate, 1) AS rate,
           CASE WHEN state = 'running' AND done BETWEEN 1 AND total THEN ceil((total - done) / greatest(rate, 0.01)) * interval '1 second' END AS time_left,
           started_at, finished_at
      FROM outbox.job AS j LEFT JOIN outbox.relay AS r USING (relay_id)
     CROSS JOIN LATERAL (SELECT nullif(done, 0) / greatest(extract(epoch FROM coalesce(finished_at, clock_timestamp()) - started_at), 0.001)) AS a (rate);
COMMENT ON VIEW outbox.jobs IS 'The progress of backfills and replays.';
REVOKE ALL ON outbox.job, outbox.jobs FROM PUBLIC;
GRANT SELECT ON outbox.jobs TO pg_monitor;

CREATE FUNCTION outbox.backfill(target regclass, options jsonb DEFAULT '{}') RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_backfill';
COMMENT ON FUNCTION outbox.backfill IS 'Starts sending the existing rows of a tracked table to one relay or webhook. Returns the job_id.';

CREATE FUNCTION outbox.replay(relay text, options jsonb) RETURNS bigint
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_replay';
COMMENT ON FUNCTION outbox.replay IS 'Starts resending the retained events of a time range. Returns the job_id.';

CREATE FUNCTION outbox.cancel_job(job_id bigint) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    was_running boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM outbox.job AS j WHERE j.job_id = $1) THEN
        RAISE undefined_object USING MESSAGE = format('job %s does not exist', $1), HINT = 'outbox.jobs lists the jobs.';
    END IF;
    UPDATE outbox.job AS j SET state = 'cancelled', detail = NULL, finished_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'running';
    was_running := FOUND;
    -- Live events of the same keys wait behind these.
    PERFORM outbox.discard(name, id, format('job %s was cancelled', $1)) FROM outbox.parked JOIN outbox.relay USING (relay_id)
      WHERE $1::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay') AND reason <> 'skipped';
    RETURN was_running;
END
$$;
COMMENT ON FUNCTION outbox.cancel_job IS 'Stops a backfill or replay, and discards its parked and dead events. Returns false if it had already finished.';
REVOKE ALL ON FUNCTION outbox.backfill, outbox.replay, outbox.cancel_job FROM PUBLIC;

CREATE OR REPLACE FUNCTION outbox.kept_by(slice smallint) RETURNS text[]
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT array_remove(ARRAY[
               CASE WHEN s.until + current_setting('outbox_relay.retention')::interval > clock_timestamp()
                     AND size <= outbox.retention_size()
                    THEN 'retention' END,
               CASE WHEN EXISTS (SELECT FROM outbox.archive)
                     AND NOT EXISTS (SELECT FROM outbox.archiving AS a WHERE a.slice = s.slice AND done_at IS NOT NULL)
                    THEN 'archive' END,
               (SELECT 'replay' FROM outbox.job AS j JOIN outbox.relay AS r USING (relay_id)
                 WHERE j.state = 'running' AND size <= coalesce(outbox.max_retained(r.options), size)
                   AND CASE WHEN j.target IS NULL THEN j.scan_after::bigint < (SELECT max(id) FROM outbox.event AS e WHERE e.slice = $1) END
                 LIMIT 1)
           ], NULL)
        || ARRAY(SELECT format('relay "%s"', u.relay)
                   FROM outbox.unsettled_in(s.slice) AS u
                   JOIN outbox.relay AS r USING (relay_id)
                  WHERE size <= coalesce(outbox.max_retained(r.options), size))
      FROM outbox.slice AS s, outbox.log_size() AS size
     WHERE s.slice = $1
    $$;
