
-- Backfills and replays.

-- The worker runs a backfill's SQL as `owner`, so only that role may write the row.
CREATE TABLE outbox.job (
    job_id       bigint      PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    options      jsonb       NOT NULL,
    relay_id     integer     NOT NULL,
    webhook_id   bigint,
    target       oid,
    owner        oid         CHECK (pg_has_role(owner, 'USAGE')),
    state        text        NOT NULL DEFAULT 'running' CHECK (state IN ('running', 'done', 'failed', 'cancelled')),
    detail       text,
    scan_key     text,
    scan_after   text,
    scan_last    text,
    done         bigint      NOT NULL DEFAULT 0,
    total        bigint      NOT NULL,
    emitted      bigint      NOT NULL DEFAULT 0,
    started_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    finished_at  timestamptz,
    dismissed_at timestamptz,
    sqlstate     text
);
COMMENT ON TABLE outbox.job IS 'Backfills and replays with their positions. A replay has no target. See the view outbox.jobs.';
COMMENT ON COLUMN outbox.job.dismissed_at IS
    'When outbox.cancel_job() was called for this failed job. Health no longer reports it then.';
COMMENT ON COLUMN outbox.job.sqlstate IS
    'Not null if detail is an error of the backfill''s filter, rule or casts, which may quote rows.';
