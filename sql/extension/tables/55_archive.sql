
-- Where events go before their slice is truncated.

CREATE TABLE outbox.archive (
    options jsonb NOT NULL
        -- The right to write to all tables does not include the right to run programs on the server.
        CONSTRAINT command_takes_pg_execute_server_program
        CHECK (options ->> 'command' IS NULL OR pg_has_role('pg_execute_server_program', 'USAGE')),
    log_id  uuid
);
CREATE UNIQUE INDEX archive_single ON outbox.archive ((true));
-- Without a replica identity, a publication FOR ALL TABLES would make updates fail.
ALTER TABLE outbox.archive REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.archive IS 'The archive that outbox.archive_to() has set. Empty if there is none.';
COMMENT ON COLUMN outbox.archive.log_id IS
    'If it is null or differs from outbox.installation, the archive was restored or copied, and is paused.';

CREATE TABLE outbox.archiving (
    slice      smallint    PRIMARY KEY,
    started_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_id    bigint      NOT NULL DEFAULT 0,
    events     bigint      NOT NULL DEFAULT 0,
    total      bigint      NOT NULL DEFAULT 0,
    done_at    timestamptz,
    failures   integer     NOT NULL DEFAULT 0,
    retry_at   timestamptz,
    error      text
);
COMMENT ON TABLE outbox.archiving IS 'The slices that are being archived, or are archived but not truncated yet.';
COMMENT ON COLUMN outbox.archiving.last_id IS 'Events up to this ID are in the archive table, or were passed to the command.';
COMMENT ON COLUMN outbox.archiving.events IS 'The number of events up to last_id.';
COMMENT ON COLUMN outbox.archiving.total IS 'The number of events in the slice.';
COMMENT ON COLUMN outbox.archiving.done_at IS 'When the slice was completely archived. Null until then.';
COMMENT ON COLUMN outbox.archiving.retry_at IS 'The time of the next attempt after a failure. Null if there is no need to wait.';
COMMENT ON COLUMN outbox.archiving.error IS 'The error of the last attempt. Null if it did not fail.';
