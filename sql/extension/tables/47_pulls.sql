
-- Adopted foreign tables, which a worker pulls.

CREATE TABLE outbox.pull (
    pull_id      integer     PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    target       regclass    NOT NULL UNIQUE,
    options      jsonb       NOT NULL
        -- The right to write to all tables does not include the right to run programs on the server.
        CONSTRAINT command_takes_pg_execute_server_program
        CHECK (options ->> 'credentials_command' IS NULL OR pg_has_role('pg_execute_server_program', 'USAGE')),
    log_id       uuid        NOT NULL,
    created_at   timestamptz NOT NULL DEFAULT now(),
    paused_at    timestamptz,
    paused_by    text,
    pause_reason text
);
COMMENT ON TABLE outbox.pull IS
    'The foreign tables whose rows a worker moves into the log. Change them with outbox.adopt() and outbox.untrack().';
COMMENT ON COLUMN outbox.pull.log_id IS 'If it differs from outbox.installation, the pull was restored or copied, and is paused.';

CREATE TABLE outbox.pull_dead (
    id        uuid        PRIMARY KEY,
    pull_id   integer     NOT NULL,
    source    text        NOT NULL,
    fields    json        NOT NULL,
    error     text        NOT NULL,
    failed_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE outbox.pull_dead IS
    'Pulled rows that make no valid event. Insert a corrected row at the source, and delete this one.';
COMMENT ON COLUMN outbox.pull_dead.fields IS 'The key of the row, and the values of its mapped columns as text.';

CREATE TABLE outbox.pull_mark (
    pull_id    integer     REFERENCES outbox.pull ON DELETE CASCADE,
    pull_order bigint,
    source     text        NOT NULL,
    last_id    bigint      NOT NULL,
    next_xid   xid8        NOT NULL,
    stored_at  timestamptz NOT NULL DEFAULT now(),
    is_expired boolean     NOT NULL DEFAULT false,
    PRIMARY KEY (pull_id, pull_order)
);
COMMENT ON TABLE outbox.pull_mark IS
    'Internal. The log has an event for each row that the source keeps up to pull_order, with an id below last_id and an xid '
    'below next_xid. A dump omits this table with the log, so a restored pull reads all kept rows again.';

CREATE TABLE outbox.pull_source (
    pull_id         integer PRIMARY KEY REFERENCES outbox.pull ON DELETE CASCADE,
    source          text    NOT NULL,
    checkpoint      bigint  NOT NULL DEFAULT 0,
    is_settled      boolean NOT NULL DEFAULT false,
    confirmed_start timestamptz,
    confirmed_log   uuid,
    gap_found_at    timestamptz
);
COMMENT ON TABLE outbox.pull_source IS 'Internal. What a pull with kept events last knew of its source.';
COMMENT ON COLUMN outbox.pull_source.source IS 'Its ID, which a copy of that database has too, and therefore the pull_id.';
COMMENT ON COLUMN outbox.pull_source.checkpoint IS 'If that of the source is higher, another server has delivered events since.';
COMMENT ON COLUMN outbox.pull_source.is_settled IS 'No pulled event is pending at any destination.';
COMMENT ON COLUMN outbox.pull_source.confirmed_start IS
    'With confirmed_log, the run of this server that has got the lease. Null since the source has denied it.';

CREATE TABLE outbox.inherited_position (
    source         text   NOT NULL,
    destination_id bigint NOT NULL,
    floor          bigint,
    through        bigint,
    expired_id     bigint,
    event_id       uuid,
    state          text
);
CREATE INDEX inherited_position_default ON outbox.inherited_position (source) WHERE through IS NOT NULL;
CREATE INDEX inherited_position_event ON outbox.inherited_position (event_id, destination_id);
ALTER TABLE outbox.inherited_position REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.inherited_position IS
    'Internal. What each destination had got from another second server: a floor, or an event that it is still owed. The '
    'destination 0 stands for all others. Its "through" is the last event that these rows can concern.';
COMMENT ON COLUMN outbox.inherited_position.expired_id IS
    'The source may have deleted the events up to this id of the log undelivered, so a floor proves nothing of them.';

CREATE TABLE outbox.pull_problem (
    pull_id    integer REFERENCES outbox.pull ON DELETE CASCADE,
    detail     text,
    is_failing boolean NOT NULL,
    PRIMARY KEY (pull_id, detail)
);
COMMENT ON TABLE outbox.pull_problem IS 'Internal. What the SQL edition at the source has last reported of its triggers and rules.';

CREATE TABLE outbox.source_rewind (
    found_at timestamptz PRIMARY KEY DEFAULT clock_timestamp(),
    pull_id  integer
);
COMMENT ON TABLE outbox.source_rewind IS
    'Internal. Each time that the source of a pull went back in time. The header outbox-epoch has the number of rows.';
COMMENT ON COLUMN outbox.source_rewind.pull_id IS 'Null once a resume of that pull has ended the report.';
