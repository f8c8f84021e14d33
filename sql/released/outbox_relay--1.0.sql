\echo Use "CREATE EXTENSION outbox_relay" to load this file. \quit

-- The schema is the extension's own: every name in it is fixed (see docs/architecture.md).
CREATE SCHEMA outbox;

-- Refuses to go on in a server that has not preloaded the library, with the line to add to postgresql.conf.
CREATE FUNCTION outbox.check_preload() RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_preload';
COMMENT ON FUNCTION outbox.check_preload() IS
    'Raises object_not_in_prerequisite_state unless outbox_relay is in shared_preload_libraries.';
SELECT outbox.check_preload();

DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables) THEN
        RAISE WARNING 'a publication FOR ALL TABLES includes the tables of outbox_relay'
              USING HINT = 'Install the extension on every subscriber as well: without its tables there, a subscription stands still.';
    END IF;
END
$$;

--
-- The log: append-only, LIST-partitioned by slice. A row is written once, by the library itself, and never updated.
--
CREATE TABLE outbox.event (
    id              bigint      NOT NULL,
    xid             xid8        NOT NULL,
    slice           smallint    NOT NULL,
    event_id        uuid        NOT NULL,
    event_type      text        NOT NULL,
    entity_type     text,
    entity_id       text,
    ordering_key    text,
    payload         json        NOT NULL,
    workspace_id    text,
    project_id      text,
    initiator_id    text,
    initiator_type  text        NOT NULL DEFAULT 'USER',
    schema_version  text,
    headers         jsonb,
    created_at      timestamptz NOT NULL
) PARTITION BY LIST (slice);

COMMENT ON TABLE outbox.event IS 'The log of events. Written by outbox.capture() and outbox.emit() only.';
COMMENT ON COLUMN outbox.event.id IS 'Hybrid logical clock in microseconds since 1970: unique, rising; orders the events of one transaction and of one row.';
COMMENT ON COLUMN outbox.event.xid IS 'Top-level transaction that wrote the event.';
COMMENT ON COLUMN outbox.event.slice IS 'The physical partition that holds the row. Has no meaning to readers.';
COMMENT ON COLUMN outbox.event.event_id IS 'UUIDv7 made from id, or the UUID given to outbox.emit().';
COMMENT ON COLUMN outbox.event.event_type IS 'At most 255 bytes: the default routing key.';
COMMENT ON COLUMN outbox.event.ordering_key IS 'Null: entity_id is the ordering key.';
COMMENT ON COLUMN outbox.event.payload IS 'Sent byte for byte (in UTF-8).';
COMMENT ON COLUMN outbox.event.created_at IS 'Clock time of the capture. Dates events; id orders them.';

DO $slices$
BEGIN
    FOR i IN 0..7 LOOP
        EXECUTE format('CREATE TABLE outbox.event_%s PARTITION OF outbox.event FOR VALUES IN (%s)'
                       ' WITH (autovacuum_vacuum_insert_threshold = -1)', i, i);
        EXECUTE format('CREATE UNIQUE INDEX event_%s_id ON outbox.event_%s (id)', i, i);
        EXECUTE format('CREATE INDEX event_%s_xid ON outbox.event_%s (xid)', i, i);
        -- Not every server is built with lz4.
        IF 'lz4' = ANY (SELECT unnest(enumvals) FROM pg_catalog.pg_settings WHERE name = 'default_toast_compression') THEN
            EXECUTE format('ALTER TABLE outbox.event_%s ALTER payload SET COMPRESSION lz4', i);
        END IF;
    END LOOP;
END
$slices$;

-- The ring of slices: one is written, some are full, the others free. The keeper turns it (docs/operations.md).
CREATE TABLE outbox.slice (
    slice           smallint    PRIMARY KEY,
    writing         boolean     NOT NULL DEFAULT false,
    since           timestamptz NOT NULL DEFAULT now(),
    until           timestamptz CHECK (until IS NULL OR NOT writing),
    highest_id      bigint      NOT NULL DEFAULT 0,
    truncated_until timestamptz
);
CREATE UNIQUE INDEX slice_writing ON outbox.slice (writing) WHERE writing;
INSERT INTO outbox.slice (slice, writing) SELECT i, i = 0 FROM generate_series(0, 7) AS i;
COMMENT ON TABLE outbox.slice IS 'The slices of outbox.event: which one is written now, and which are full. The view outbox.slices says more.';
COMMENT ON COLUMN outbox.slice.since IS 'When events were last begun to be written to it.';
COMMENT ON COLUMN outbox.slice.until IS 'Since when it is full: events are written elsewhere. Null: it is written, or free.';
COMMENT ON COLUMN outbox.slice.highest_id IS 'Highest id that the slice held when it was last truncated, so that ids never go back; 0: never truncated.';
COMMENT ON COLUMN outbox.slice.truncated_until IS 'What was truncated last was written until then; null: never truncated.';

-- Events that are owed: their rules say that a change shall go on without its event if that cannot be made. It belongs to
-- the log, so no dump carries it.
CREATE TABLE outbox.capture_failure (
    id          bigint      PRIMARY KEY,
    failed_at   timestamptz NOT NULL,
    xid         xid8        NOT NULL,
    target      regclass    NOT NULL,
    operation   text        NOT NULL,
    row_key     jsonb,
    row_data    jsonb,
    sqlstate    text        NOT NULL,
    message     text        NOT NULL,
    detail      text,
    hint        text,
    context     text
);
COMMENT ON TABLE outbox.capture_failure IS 'Row changes without their event, which could not be made (rules with on_failure "record"): outbox.reconcile() emits the events and removes the rows.';
COMMENT ON COLUMN outbox.capture_failure.id IS 'From the clock that events have theirs from: orders a failure among the events.';
COMMENT ON COLUMN outbox.capture_failure.failed_at IS 'When making the event was last tried.';
COMMENT ON COLUMN outbox.capture_failure.xid IS 'Top-level transaction of the change.';
COMMENT ON COLUMN outbox.capture_failure.target IS 'The table; of a partitioned one, the partition.';
COMMENT ON COLUMN outbox.capture_failure.operation IS 'insert, update or delete; an update that brings the row into the rule''s condition is an insert, one that takes it out a delete.';
COMMENT ON COLUMN outbox.capture_failure.row_key IS 'The columns that identify the row, as texts; null: none could be read.';
COMMENT ON COLUMN outbox.capture_failure.row_data IS 'The row as it was written (of a delete, as it was before), as texts, not masked: the columns that its event would be made of. Null: it could not be read, or is too large.';
COMMENT ON COLUMN outbox.capture_failure.sqlstate IS 'Of the error; message, detail, hint and context are its texts.';

-- Event ids that callers of outbox.emit() chose themselves: what makes a second emit of one do nothing.
CREATE TABLE outbox.emitted (
    event_id    uuid    PRIMARY KEY,
    id          bigint  NOT NULL
);
COMMENT ON TABLE outbox.emitted IS 'Event ids chosen by callers of outbox.emit(), with the id of their event.';

--
-- This installation: one row, made here, which no dump carries.
--
CREATE TABLE outbox.installation (
    log_id        uuid    PRIMARY KEY DEFAULT gen_random_uuid(),
    database_oid  oid     NOT NULL
);
CREATE UNIQUE INDEX installation_single ON outbox.installation ((true));
INSERT INTO outbox.installation (database_oid) SELECT oid FROM pg_database WHERE datname = current_database();
COMMENT ON TABLE outbox.installation IS 'One row: what identifies the log of this database.';
COMMENT ON COLUMN outbox.installation.log_id IS 'UUID of the log, first part of the header outbox-epoch. A physical copy of the server keeps it; a database copied from a template gets its own.';
COMMENT ON COLUMN outbox.installation.database_oid IS 'The database whose log has that UUID: a copy of it makes a new one.';

--
-- Relays and their positions.
--
CREATE SEQUENCE outbox.relay_id AS integer START 2;
COMMENT ON SEQUENCE outbox.relay_id IS 'Numbers relays: an id is never used again. 1 is the relay default.';

CREATE TABLE outbox.relay (
    relay_id     integer     PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    name         text        NOT NULL UNIQUE CHECK (name <> '' AND octet_length(name) <= 63),
    -- These two are read for all relays at once: one that is no number would stop them all.
    options      jsonb       NOT NULL DEFAULT '{}'
                 CHECK ((options ->> 'lanes')::integer BETWEEN 1 AND 32 AND (options ->> 'max_retained')::bigint > 0),
    lanes        smallint    NOT NULL DEFAULT 1,
    lanes_change pg_snapshot,
    log_id       uuid        NOT NULL,
    created_at   timestamptz NOT NULL DEFAULT now(),
    start        pg_snapshot,
    start_id     bigint,
    discarded    bigint      NOT NULL DEFAULT 0,
    paused_at    timestamptz,
    paused_by    text,
    pause_reason text,
    resumed_at   timestamptz,
    resumed_by   text,
    paused       boolean     NOT NULL GENERATED ALWAYS AS (paused_at IS NOT NULL AND resumed_at IS NULL) STORED
);
COMMENT ON TABLE outbox.relay IS 'Relays and their options: change them with outbox.alter_relay().';
COMMENT ON COLUMN outbox.relay.discarded IS 'Events removed by outbox.discard(), and those lost above max_retained.';
COMMENT ON COLUMN outbox.relay.lanes IS 'Lanes at work; the option of the same name says how many are asked for.';
COMMENT ON COLUMN outbox.relay.lanes_change IS 'While the number of lanes changes: they settle what is visible in this snapshot, then the new ones begin behind it.';
COMMENT ON COLUMN outbox.relay.start IS 'Events visible in this snapshot, up to start_id (null: all of them), were there before the relay, which passes them over. Null: it began with the first event.';
COMMENT ON COLUMN outbox.relay.paused IS 'The last pause has not ended.';
COMMENT ON COLUMN outbox.relay.paused_at IS 'Of the last pause, which may have ended; so are paused_by and pause_reason. Null: there was none.';
COMMENT ON COLUMN outbox.relay.resumed_at IS 'When, by resumed_by, the relay was resumed since then. Null: it was not.';
COMMENT ON COLUMN outbox.relay.log_id IS 'The log that it relays (outbox.installation). Another one than that of this database: it came with a dump or a copied database, and rests until outbox.resume().';

CREATE TABLE outbox.dropped_default (
    dropped_at  timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE outbox.dropped_default IS 'Empty: the relay default is made by itself with the first event. A row: somebody has dropped it.';

-- What lanes record lies in slices like the log's, and is truncated with them: with the events of its time.
CREATE TABLE outbox.progress (
    slice       smallint        NOT NULL,
    relay_id    integer         NOT NULL,
    lane        smallint        NOT NULL,
    seq         bigint          NOT NULL,
    done        pg_snapshot     NOT NULL,
    upper       pg_snapshot,
    last_id     bigint,
    outstanding int8multirange  NOT NULL DEFAULT '{}',
    highest_id  bigint          NOT NULL DEFAULT 0,
    settled     bigint          NOT NULL DEFAULT 0,
    timeline    integer         NOT NULL DEFAULT 0,
    recorded_at timestamptz     NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (relay_id, lane, seq, slice),
    CHECK ((upper IS NULL) = (last_id IS NULL))
) PARTITION BY LIST (slice);
COMMENT ON TABLE outbox.progress IS 'Positions of lanes, append-only: the row with the highest seq counts.';
COMMENT ON COLUMN outbox.progress.done IS 'All events visible in this snapshot are settled, but those in outstanding.';
COMMENT ON COLUMN outbox.progress.upper IS 'Upper snapshot of the window being read; null: no window is open.';
COMMENT ON COLUMN outbox.progress.last_id IS 'Last id read of the open window.';
COMMENT ON COLUMN outbox.progress.outstanding IS 'Ids read and not yet settled.';
COMMENT ON COLUMN outbox.progress.highest_id IS 'Highest id read so far: no settled id lies above it.';
COMMENT ON COLUMN outbox.progress.settled IS 'Events settled by the lane in its life.';
COMMENT ON COLUMN outbox.progress.timeline IS 'The server''s timeline when this was recorded. A later one began with a restore or a promotion, which may have lost later records.';

CREATE TABLE outbox.tally (
    slice       smallint        NOT NULL,
    relay_id    integer         NOT NULL,
    lane        smallint        NOT NULL,
    minute      timestamptz     NOT NULL,
    event_type  text            NOT NULL,
    events      bigint          NOT NULL
) PARTITION BY LIST (slice);
COMMENT ON TABLE outbox.tally IS 'How many events lanes have settled, apart from their positions, append-only: what outbox.verify() compares with the log.';
COMMENT ON COLUMN outbox.tally.minute IS 'In which the events were captured.';

DO $slices$
BEGIN
    FOR i IN 0..7 LOOP
        EXECUTE format('CREATE TABLE outbox.progress_%s PARTITION OF outbox.progress FOR VALUES IN (%s)', i, i);
        EXECUTE format('CREATE TABLE outbox.tally_%s PARTITION OF outbox.tally FOR VALUES IN (%s)', i, i);
    END LOOP;
END
$slices$;

-- Events set aside, each with a copy of all that the log says of it: the log need not keep them, and a dump carries them.
CREATE TABLE outbox.parked (
    relay_id        integer     NOT NULL,
    id              bigint      NOT NULL,
    xid             xid8        NOT NULL,
    event_id        uuid        NOT NULL,
    event_type      text        NOT NULL,
    entity_type     text,
    entity_id       text,
    ordering_key    text,
    payload         json        NOT NULL,
    workspace_id    text,
    project_id      text,
    initiator_id    text,
    initiator_type  text        NOT NULL,
    schema_version  text,
    headers         jsonb,
    created_at      timestamptz NOT NULL,
    key_hash        bigint,
    routing_key     text        NOT NULL,
    state           text        NOT NULL CHECK (state IN ('parked', 'dead')),
    reason          text        NOT NULL CHECK (reason IN ('refused', 'unroutable', 'waiting', 'unfit', 'skipped')),
    attempts        integer     NOT NULL DEFAULT 0,
    next_attempt_at timestamptz,
    parked_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
    since           timestamptz NOT NULL,
    last_error      text,
    late            boolean     NOT NULL DEFAULT false,
    blocking        boolean     NOT NULL DEFAULT false CHECK (state = 'dead' OR NOT blocking),
    PRIMARY KEY (relay_id, id)
);
-- Ids never go back below a parked one, and the events of a key are found by it.
CREATE INDEX parked_id ON outbox.parked (id);
COMMENT ON TABLE outbox.parked IS 'Events that did not get through: set aside (parked) or given up (dead). Change them with outbox.retry(), redrive(), discard() and skip().';
COMMENT ON COLUMN outbox.parked.key_hash IS 'Of the entity type and the ordering key: events with the same one wait for each other. Null: the event is unordered.';
COMMENT ON COLUMN outbox.parked.state IS 'parked: it will be sent. dead: nothing happens to it until someone decides.';
COMMENT ON COLUMN outbox.parked.reason IS 'refused: the broker refused it (basic.nack). unroutable: no queue takes its routing key. waiting: another of its key is before it. unfit: no broker takes such a message. skipped: given up by outbox.skip().';
COMMENT ON COLUMN outbox.parked.attempts IS 'How often the broker refused it; only that counts for max_attempts.';
COMMENT ON COLUMN outbox.parked.next_attempt_at IS 'When it is tried again; of one that is unroutable, when an event of its routing key was next to be tried when this was written. Null: when it is its turn.';
COMMENT ON COLUMN outbox.parked.parked_at IS 'When it was set aside.';
COMMENT ON COLUMN outbox.parked.since IS 'Since when it has had this reason, or has been dead.';
COMMENT ON COLUMN outbox.parked.last_error IS 'What the broker said last, or why it was given up.';
COMMENT ON COLUMN outbox.parked.late IS 'A later event of its key may have been delivered: it carries the header outbox-late.';
COMMENT ON COLUMN outbox.parked.blocking IS 'Dead, and the later events of its key wait until someone decides (option on_dead "block").';

--
-- The ring turns: the keeper truncates a full slice as soon as nothing keeps it.
--
CREATE FUNCTION outbox.log_size() RETURNS bigint
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    RETURN (SELECT sum(pg_total_relation_size(inhrelid)) FROM pg_inherits WHERE inhparent = 'outbox.event'::regclass);
COMMENT ON FUNCTION outbox.log_size() IS 'Bytes of the log on disk, with indexes and TOAST.';

-- A lane has yet to settle what it has not read, and what its last record names as outstanding. Each condition is
-- answered by an index of the slice; those of lanes that are done with it find nothing at once.
CREATE FUNCTION outbox.unsettled_in(slice smallint, OUT relay_id integer, OUT relay text) RETURNS SETOF record
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
    AS $$
    SELECT r.relay_id, r.name
      FROM outbox.relay AS r
     WHERE EXISTS (
           SELECT
             FROM generate_series(0, r.lanes - 1) AS l (lane)
             LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                                 WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
            CROSS JOIN LATERAL (SELECT coalesce(p.upper, p.done, '1:1:') AS read) AS s
            WHERE EXISTS (SELECT FROM outbox.event AS e
                           WHERE e.slice = $1 AND (xid >= pg_snapshot_xmax(s.read)
                                                   OR xid = ANY (ARRAY(SELECT pg_snapshot_xip(s.read)))))
               OR EXISTS (SELECT FROM outbox.event AS e
                           WHERE e.slice = $1 AND id > p.last_id AND NOT pg_visible_in_snapshot(xid, p.done))
               OR EXISTS (SELECT FROM unnest(p.outstanding) AS o, outbox.event AS e
                           WHERE e.slice = $1 AND id >= lower(o) AND id < upper(o)))
     ORDER BY r.relay_id
    $$;
COMMENT ON FUNCTION outbox.unsettled_in(smallint) IS 'The relays that have yet to settle events of the slice.';

-- Where events go before their slice is truncated.
CREATE TABLE outbox.archive (
    options     jsonb       NOT NULL
                -- Who may write to all tables may not yet run programs on the server.
                CONSTRAINT command_takes_pg_execute_server_program
                CHECK (options ->> 'command' IS NULL OR pg_has_role('pg_execute_server_program', 'USAGE'))
);
CREATE UNIQUE INDEX archive_single ON outbox.archive ((true));
-- Without it, a publication FOR ALL TABLES would keep the setting from being changed.
ALTER TABLE outbox.archive REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.archive IS 'Where events are archived before they are truncated, as outbox.archive_to() has set it. Empty: nowhere.';

CREATE TABLE outbox.archiving (
    slice       smallint    PRIMARY KEY,
    started_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_id     bigint      NOT NULL DEFAULT 0,
    events      bigint      NOT NULL DEFAULT 0,
    total       bigint      NOT NULL DEFAULT 0,
    done_at     timestamptz,
    failures    integer     NOT NULL DEFAULT 0,
    retry_at    timestamptz,
    error       text
);
COMMENT ON TABLE outbox.archiving IS 'Full slices on their way into the archive, and those that have arrived and are yet to be truncated.';
COMMENT ON COLUMN outbox.archiving.last_id IS 'Events up to this id are archived; of a command, they were given to it.';
COMMENT ON COLUMN outbox.archiving.events IS 'How many these are.';
COMMENT ON COLUMN outbox.archiving.total IS 'How many the slice has.';
COMMENT ON COLUMN outbox.archiving.done_at IS 'When the last of them was archived; null: not yet.';
COMMENT ON COLUMN outbox.archiving.retry_at IS 'When it is tried again after a failure; null: now, or there was none.';
COMMENT ON COLUMN outbox.archiving.error IS 'Of the last failure; null: none since.';

CREATE FUNCTION outbox.archive_to(options jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_archive_to';
COMMENT ON FUNCTION outbox.archive_to(jsonb) IS
    'Says where events are archived before their slice is truncated: {"table": name} (partitioned and foreign ones, too) or {"command": shell command}, which reads a JSON object per line from its standard input. null: nowhere. At least once: event_id tells repeats. Errors: invalid_parameter_value.';

CREATE FUNCTION outbox.max_retained(options jsonb) RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    RETURN coalesce((options ->> 'max_retained')::bigint * 1024 * 1024,
                    nullif(pg_size_bytes(current_setting('outbox_relay.max_retained')), 0));
COMMENT ON FUNCTION outbox.max_retained(jsonb) IS 'Size of the log in bytes above which a relay with these options keeps no slice any more; null: none.';

CREATE FUNCTION outbox.retention_size() RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    RETURN least(pg_size_bytes(current_setting('outbox_relay.retention_size')),
                 (SELECT min(outbox.max_retained(options)) FROM outbox.relay));
COMMENT ON FUNCTION outbox.retention_size() IS 'Size of the log in bytes above which settled events are not kept for their retention: the setting, or the smallest max_retained, before a relay loses anything.';

CREATE FUNCTION outbox.kept_by(slice smallint) RETURNS text[]
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT array_remove(ARRAY[
               CASE WHEN s.until + current_setting('outbox_relay.retention')::interval > clock_timestamp()
                     AND size <= outbox.retention_size()
                    THEN 'retention' END,
               CASE WHEN EXISTS (SELECT FROM outbox.archive)
                     AND NOT EXISTS (SELECT FROM outbox.archiving AS a WHERE a.slice = s.slice AND done_at IS NOT NULL)
                    THEN 'archive' END
           ], NULL)
        || ARRAY(SELECT format('relay "%s"', u.relay)
                   FROM outbox.unsettled_in(s.slice) AS u
                   JOIN outbox.relay AS r USING (relay_id)
                  WHERE size <= coalesce(outbox.max_retained(r.options), size))
      FROM outbox.slice AS s, outbox.log_size() AS size
     WHERE s.slice = $1
    $$;
COMMENT ON FUNCTION outbox.kept_by(smallint) IS 'What keeps a full slice from being truncated. Empty: nothing; the keeper does it when it looks next, unless a transaction holds a lock on the slice.';

-- A sixth: with one slice that is written and one that waits for its last events to grow old, eight are enough. The time of an event is in its id.
-- Above max_retained a relay loses whole slices. So while those that are behind have one, each slice has a sixth of that, however long it takes.
CREATE FUNCTION outbox.turn_due() RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT coalesce(e.size > share.size / 6
                    OR share.in_time AND to_timestamp(e.first / 1000000.0) + current_setting('outbox_relay.retention')::interval / 6
                                         < clock_timestamp(), false)
      FROM outbox.slice AS w
     CROSS JOIN LATERAL (SELECT min(id) AS first, pg_total_relation_size(format('outbox.event_%s', w.slice)::regclass) AS size
                           FROM outbox.event WHERE slice = w.slice) AS e
     CROSS JOIN (SELECT CASE WHEN count(*) = 0 THEN outbox.retention_size()
                             WHEN count(*) = count(limited) THEN max(limited)
                             ELSE pg_size_bytes(current_setting('outbox_relay.retention_size')) END AS size,
                        count(*) = 0 OR count(*) > count(limited) AS in_time
                   FROM outbox.slice AS latest
                  CROSS JOIN LATERAL outbox.unsettled_in(latest.slice) AS behind
                   JOIN outbox.relay AS r USING (relay_id)
                  CROSS JOIN LATERAL outbox.max_retained(r.options) AS limited
                  WHERE latest.until = (SELECT max(until) FROM outbox.slice)) AS share
     WHERE w.writing
    $$;
COMMENT ON FUNCTION outbox.turn_due() IS 'Whether the slice that is written has its share, a sixth of the retention in time or size: writing goes on in the next free one.';

CREATE FUNCTION outbox.free_disk_space(target regclass) RETURNS bigint
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_free_disk_space';
COMMENT ON FUNCTION outbox.free_disk_space(regclass) IS 'Bytes that the server may still write to the file system of the table''s tablespace.';

-- Who holds a lock that a truncation would wait for is asked only where nothing else keeps the slice.
CREATE VIEW outbox.slices AS
    SELECT s.slice,
           CASE WHEN s.writing THEN 'writing' WHEN s.until IS NULL THEN 'free' ELSE 'full' END AS state,
           e.size,
           to_timestamp(e.first_id / 1000000.0) AS first_event,
           to_timestamp(e.last_id / 1000000.0) AS last_event,
           CASE WHEN s.until IS NOT NULL THEN k.kept_by || CASE WHEN k.kept_by <@ '{archive}' THEN ARRAY(
                SELECT DISTINCT coalesce('process ' || l.pid, 'a prepared transaction') FROM pg_locks AS l
                  LEFT JOIN pg_stat_activity AS a USING (pid)
                 WHERE l.relation IN (e.relation, 'outbox.relay'::regclass, 'outbox.archive'::regclass) AND l.granted
                   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
                   AND l.pid IS DISTINCT FROM pg_backend_pid() AND coalesce(a.backend_type, '') NOT LIKE 'outbox_relay %'
                   AND (l.mode = 'RowExclusiveLock' OR k.kept_by = '{}' AND l.relation = e.relation)) ELSE '{}' END END AS kept_by,
           CASE WHEN s.writing AND r.rate > 0 THEN clock_timestamp()
                + least(outbox.free_disk_space(e.relation) / r.rate, 100 * 365 * 86400.0) * interval '1 second' END
               AS disk_full_at
      FROM outbox.slice AS s
     CROSS JOIN LATERAL (SELECT c.oid AS relation, pg_total_relation_size(c.oid) AS size,
                                (SELECT min(id) FROM outbox.event WHERE slice = s.slice) AS first_id,
                                (SELECT max(id) FROM outbox.event WHERE slice = s.slice) AS last_id
                           FROM pg_class AS c
                          WHERE relnamespace = 'outbox'::regnamespace AND relname = format('event_%s', s.slice)) AS e
     CROSS JOIN LATERAL (SELECT CASE WHEN s.until IS NOT NULL THEN outbox.kept_by(s.slice) END AS kept_by) AS k
     CROSS JOIN (SELECT sum(size) / nullif(extract(epoch FROM clock_timestamp()) - min(first_id) / 1000000.0, 0) AS rate
                   FROM (SELECT pg_total_relation_size(format('outbox.event_%s', l.slice)::regclass) AS size,
                                (SELECT min(id) FROM outbox.event WHERE slice = l.slice) AS first_id
                           FROM outbox.slice AS l WHERE writing OR until IS NOT NULL
                          ORDER BY writing DESC, until DESC LIMIT 2) AS latest) AS r;
COMMENT ON VIEW outbox.slices IS 'The slices of the log: size in bytes, first and last event, and what keeps a full one from being truncated: the retention, a relay that has yet to settle events of it, the archive, a process that holds a lock (null: it is written, or free). disk_full_at: when the disk would be full if events kept coming as fast as in the latest two slices, and nothing were truncated.';

CREATE VIEW outbox.stat_archive AS
    SELECT a.slice,
           CASE WHEN a.done_at IS NULL AND a.retry_at IS NULL THEN w.pid END AS pid,
           CASE WHEN a.done_at IS NOT NULL THEN 'archived'
                WHEN a.retry_at IS NOT NULL THEN 'waiting to try again'
                ELSE 'archiving' END AS phase,
           a.total AS events_total,
           a.events AS events_done,
           a.started_at,
           a.done_at,
           a.failures,
           a.retry_at,
           a.error
      FROM outbox.archiving AS a
      LEFT JOIN pg_stat_activity AS w ON w.datname = current_database() AND w.backend_type = 'outbox_relay archiver';
COMMENT ON VIEW outbox.stat_archive IS 'Slices on their way into the archive: phase, events archived of how many, failures in a row, when it is tried again, the last error. pid null: no worker is at it.';

--
-- Rows that are not ours: refused when a session writes them, skipped when logical replication applies them.
--
CREATE FUNCTION outbox.refuse_foreign_row() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_refuse_foreign_row';
COMMENT ON FUNCTION outbox.refuse_foreign_row() IS
    'Trigger of outbox.event: raises object_not_in_prerequisite_state for every write that does not come from the library.';
CREATE FUNCTION outbox.skip_replicated_row() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_skip_replicated_row';
COMMENT ON FUNCTION outbox.skip_replicated_row() IS
    'Trigger (ENABLE REPLICA) of every table of the schema: drops rows that logical replication applies.';

CREATE TRIGGER refuse_foreign_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.event
    FOR EACH ROW EXECUTE FUNCTION outbox.refuse_foreign_row();
DO $skip$
DECLARE
    target regclass;
    argument text;
BEGIN
    FOR target IN SELECT relid FROM pg_partition_tree('outbox.event') LOOP
        EXECUTE format('CREATE TRIGGER refuse_truncate BEFORE TRUNCATE ON %s'
                       ' FOR EACH STATEMENT EXECUTE FUNCTION outbox.refuse_foreign_row()', target);
    END LOOP;
    FOR target, argument IN
        SELECT oid, CASE WHEN relname IN ('relay', 'dropped_default', 'parked', 'archive') THEN '''carried by dumps''' END
          FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
    LOOP
        EXECUTE format('CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON %s'
                       ' FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row(%s)', target, argument);
        EXECUTE format('ALTER TABLE %s ENABLE REPLICA TRIGGER skip_replicated_row', target);
    END LOOP;
END
$skip$;

--
-- Capture.
--
CREATE FUNCTION outbox.capture() RETURNS trigger
    LANGUAGE c
    AS 'MODULE_PATHNAME', 'outbox_capture';
COMMENT ON FUNCTION outbox.capture() IS
    'Trigger function: writes one event per changed row. Its only argument is the rule, a JSON object (see outbox.track).';

CREATE FUNCTION outbox.track(target regclass, rule jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_track';
COMMENT ON FUNCTION outbox.track(regclass, jsonb) IS
    'Captures the changes of a table from now on, by the rule; returns the rule with its defaults filled in. Tracking a table again with an equal rule does nothing. Errors: invalid_parameter_value for an unknown or unfit key, undefined_column, invalid_table_definition for a table without a usable key, wrong_object_type, duplicate_object for a trigger that is in the way.';

CREATE FUNCTION outbox.untrack(target regclass, if_exists boolean DEFAULT false) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_untrack';
COMMENT ON FUNCTION outbox.untrack(regclass, boolean) IS
    'Stops capturing a table. Events already written are relayed. Errors: undefined_object if the table is not tracked, unless if_exists.';

CREATE FUNCTION outbox.preview(
    target             regclass,
    op                 text,
    old                jsonb,
    new                jsonb,
    OUT event_type     text,
    OUT entity_type    text,
    OUT entity_id      text,
    OUT ordering_key   text,
    OUT payload        json,
    OUT workspace_id   text,
    OUT project_id     text,
    OUT initiator_id   text,
    OUT initiator_type text,
    OUT schema_version text
) RETURNS SETOF record
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_preview';
COMMENT ON FUNCTION outbox.preview(regclass, text, jsonb, jsonb) IS
    'The event that a change of a tracked table would make, by its rule; no row if it would make none, two if it takes a link from one entity to another. Nothing is written: SQL of the rule that reads the changed table does not see the change. op: insert, update, delete or truncate; old and new: the row before and after, null where the operation has none. Columns left out are null; of an update''s new row, as in the old one. Errors: undefined_object if the table is not tracked, insufficient_privilege unless the caller owns it, undefined_column, invalid_parameter_value.';

CREATE FUNCTION outbox.capture_off(reason text DEFAULT NULL) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_capture_off';
COMMENT ON FUNCTION outbox.capture_off(text) IS
    'Captures nothing until the end of the transaction. At its commit an event outbox.uncaptured per table tells consumers how many changes they have missed, who decided it and why. reason: at most 1024 bytes; null: none given. Errors: invalid_parameter_value.';

CREATE FUNCTION outbox.rule_of(arguments bytea) RETURNS jsonb
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_rule_of';
COMMENT ON FUNCTION outbox.rule_of(bytea) IS
    'The rule in the arguments of a trigger (pg_trigger.tgargs); null if it is no JSON.';

CREATE VIEW outbox.rules AS
    SELECT t.tgrelid::regclass AS target,
           t.tgname AS trigger_name,
           CASE t.tgenabled WHEN 'O' THEN 'origin' WHEN 'R' THEN 'replica' WHEN 'A' THEN 'always' ELSE 'disabled' END AS enabled,
           outbox.rule_of(t.tgargs) AS rule
      FROM pg_catalog.pg_trigger t
     WHERE t.tgfoid = 'outbox.capture()'::regprocedure
       AND t.tgnargs = 1
       AND (t.tgtype & 1) = 1       -- the row trigger; its TRUNCATE twin carries the same rule
       AND t.tgparentid = 0;
COMMENT ON VIEW outbox.rules IS 'The tracked tables and their rules, as their triggers hold them. rule null: a trigger written by hand holds no JSON, so changes of its table fail.';

-- Refuses DDL that would break a rule.
CREATE FUNCTION outbox.guard_rules() RETURNS event_trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_guard_rules';
COMMENT ON FUNCTION outbox.guard_rules() IS
    'Event trigger function: raises dependent_objects_still_exist when a column or a schema is renamed or dropped that a rule names, or a change leaves a rule unable to work. Of a table that is dropped it removes the rows of outbox.capture_failure, with a warning.';

-- A column of a table can be renamed by any of these commands but the first two.
CREATE EVENT TRIGGER outbox_guard_rules ON ddl_command_end
    WHEN TAG IN ('CREATE TRIGGER', 'ALTER SCHEMA', 'ALTER TABLE', 'ALTER TYPE', 'ALTER VIEW', 'ALTER MATERIALIZED VIEW', 'ALTER FOREIGN TABLE')
    EXECUTE FUNCTION outbox.guard_rules();
CREATE EVENT TRIGGER outbox_guard_drops ON sql_drop
    EXECUTE FUNCTION outbox.guard_rules();
COMMENT ON EVENT TRIGGER outbox_guard_rules IS 'Refuses to rename, retype or add a column, or to rename a schema or a value of an enum, so that the rule of a tracked table would not work.';
COMMENT ON EVENT TRIGGER outbox_guard_drops IS 'Refuses to drop a column or a schema that the rule of a tracked table needs; removes the failures of dropped tables.';

CREATE FUNCTION outbox.reconcile(
    target         regclass,
    since          timestamptz DEFAULT NULL,
    updated_at     text        DEFAULT 'updated_at',
    created_at     text        DEFAULT NULL,
    OUT entity_id  text,
    OUT event_type text,
    OUT reason     text,
    OUT event_id   uuid
) RETURNS SETOF record
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reconcile';
COMMENT ON FUNCTION outbox.reconcile(regclass, timestamptz, text, text) IS
    'Emits the events of a tracked table that are missing: those in outbox.capture_failure and, with since, of rows whose column updated_at is since or later, if their last event told otherwise. created_at names the column that says when a row was created; null: created_at, if there is one. Returns a row per event; reason is ''failed'', ''changed without event'', or ''perhaps changed'' if the log has no event that says what the row was. Only its owner may call it. Errors: insufficient_privilege, undefined_object if the table is not tracked, undefined_column.';

CREATE FUNCTION outbox.emit(
    event_type     text,
    payload        jsonb,
    entity_type    text  DEFAULT NULL,
    entity_id      text  DEFAULT NULL,
    ordering_key   text  DEFAULT NULL,
    workspace_id   text  DEFAULT NULL,
    project_id     text  DEFAULT NULL,
    initiator_id   text  DEFAULT NULL,
    initiator_type text  DEFAULT NULL,
    schema_version text  DEFAULT NULL,
    headers        jsonb DEFAULT NULL,
    event_id       uuid  DEFAULT NULL
) RETURNS uuid
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_emit';
COMMENT ON FUNCTION outbox.emit(text, jsonb, text, text, text, text, text, text, text, text, jsonb, uuid) IS
    'Writes an event of the application''s own; returns its event_id. initiator_type null: USER. event_id given: a second emit with it does nothing and returns it. headers: an object of strings, numbers and booleans, or null; those that messages have of their own are left out. Errors: null_value_not_allowed, invalid_parameter_value.';

--
-- Brokers beside the default one: foreign servers, whose user mappings hold the credentials. A relay's option "server"
-- names one.
--
CREATE FUNCTION outbox.check_server_options(options text[], catalog oid) RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_server_options';
COMMENT ON FUNCTION outbox.check_server_options(text[], oid) IS
    'Validator of the foreign data wrapper outbox_relay. Errors: invalid_parameter_value.';

CREATE FOREIGN DATA WRAPPER outbox_relay VALIDATOR outbox.check_server_options;
COMMENT ON FOREIGN DATA WRAPPER outbox_relay IS
    'Its servers are brokers (options host, port, vhost, tls, tls_ca_file, tls_cert_file, tls_key_file, tls_verify), their user mappings credentials (user, password). It has no tables.';

--
-- Workers, relays, statistics.
--
CREATE FUNCTION outbox.start_keeper() RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_start_keeper';
COMMENT ON FUNCTION outbox.start_keeper() IS
    'Asks the launcher, at commit, to start this database''s keeper if it is not running. CREATE EXTENSION does this by itself.';

CREATE FUNCTION outbox.create_relay(name text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_relay';
COMMENT ON FUNCTION outbox.create_relay(text, jsonb) IS
    'Makes a relay, which begins at the option start: now (the default: what commits from now on), beginning (the oldest event that is kept), or a timestamp. Returns the options now set. Starts at commit. Errors: duplicate_object, invalid_name, invalid_parameter_value.';

CREATE FUNCTION outbox.alter_relay(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_relay';
COMMENT ON FUNCTION outbox.alter_relay(text, jsonb) IS
    'Changes the options given and leaves the others; a key whose value is null goes back to its default. Returns the options now set. Takes effect at commit, while the relay runs. Errors: undefined_object, invalid_parameter_value.';

CREATE FUNCTION outbox.drop_relay(name text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_drop_relay';
COMMENT ON FUNCTION outbox.drop_relay(text) IS
    'Ends a relay and forgets its position; the log keeps its events for the others. Takes effect at commit. Errors: undefined_object, object_in_use while events of it are parked or dead.';

CREATE FUNCTION outbox.pause(name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_pause';
COMMENT ON FUNCTION outbox.pause(text, text) IS
    'Lets a relay rest until outbox.resume: its lanes wait for the last confirms and end, events wait in the log. outbox.stats() shows who paused it, since when and why. reason null: none given. Takes effect at commit. Errors: undefined_object.';

CREATE FUNCTION outbox.resume(name text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_resume';
COMMENT ON FUNCTION outbox.resume(text) IS
    'Lets a relay go on that was paused, or that came with a dump or a copied database. outbox.relay keeps who resumed it, and when. Takes effect at commit. Errors: undefined_object.';

CREATE FUNCTION outbox.declare_queue(relay text, queue text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_declare_queue';
COMMENT ON FUNCTION outbox.declare_queue(text, text, jsonb) IS
    'Declares a durable queue on the relay''s broker, bound to its exchange, with another one (queue.dlq) for dead letters; at once, not at commit. Options: binding_keys, type, message_ttl and dead_letter_ttl (milliseconds), max_length, overflow, dead_letters (docs/delivery.md). Returns the queues and their arguments. Declaring them again does nothing. Errors: undefined_object, invalid_parameter_value, object_not_in_prerequisite_state if a queue of that name has other arguments, insufficient_privilege, connection_failure.';

CREATE FUNCTION outbox.reclaim(older_than interval DEFAULT '5 minutes', relay text DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reclaim';
COMMENT ON FUNCTION outbox.reclaim(interval, text) IS
    'Every lane (of the relay; null: of all) with a claim older than that drops its connection and takes its events up again from its progress. Returns how many events were claimed by these lanes. Errors: undefined_object, null_value_not_allowed.';

CREATE FUNCTION outbox.retry(relay text) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_retry';
COMMENT ON FUNCTION outbox.retry(text) IS
    'Makes the relay''s parked events due now, instead of at their next attempt; of each routing key that no queue takes, one is tried. Returns how many: those that wait for another of their key are not counted. Errors: undefined_object.';

CREATE FUNCTION outbox.redrive(relay text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_redrive';
COMMENT ON FUNCTION outbox.redrive(text, bigint) IS
    'Sends dead events of the relay (id null: all but those given up by outbox.skip()) after all, with fresh attempts. One whose key went on without it carries the header outbox-late. Returns how many. Errors: undefined_object, object_not_in_prerequisite_state if that event is not dead, or was skipped and the relay has yet to pass it in the log.';

CREATE FUNCTION outbox.discard(relay text, id bigint DEFAULT NULL, reason text DEFAULT NULL, older_than interval DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_discard';
COMMENT ON FUNCTION outbox.discard(text, bigint, text, interval) IS
    'Removes dead events of the relay (id null: all), or the one with that id, parked or dead: they are never sent. older_than: only what has been so for longer; null: any. The server''s log keeps who did it, and why; reason null: none given. Returns how many. Errors: undefined_object, object_not_in_prerequisite_state if there is no such event, or it was skipped and the relay has yet to pass it in the log.';

CREATE FUNCTION outbox.skip(relay text, id bigint, reason text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_skip';
COMMENT ON FUNCTION outbox.skip(text, bigint, text) IS
    'Gives up an event that the relay has not delivered, in the log or parked: it is dead from then on, and its key goes on. One that is in flight at that moment may still arrive. Errors: undefined_object, object_not_in_prerequisite_state if it is settled or dead already, null_value_not_allowed.';

CREATE FUNCTION outbox.unsettled(
    relay          text,
    committed_in   pg_snapshot,
    most           integer DEFAULT 10000,
    OUT event_type text,
    OUT events     bigint
) RETURNS SETOF record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    SET enable_seqscan = off SET enable_bitmapscan = off
    AS 'MODULE_PATHNAME', 'outbox_unsettled';
COMMENT ON FUNCTION outbox.unsettled(text, pg_snapshot, integer) IS
    'What outbox.drain() waits for: how many events of each type, of those visible in the snapshot, the relay has yet to settle. It counts to most at most. Errors: undefined_object, null_value_not_allowed.';

-- Without a SET clause: a procedure that has one cannot end its transactions.
CREATE PROCEDURE outbox.drain(relay text, timeout interval DEFAULT '1 minute')
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_drain';
COMMENT ON PROCEDURE outbox.drain(text, interval) IS
    'Waits until the relay has settled every event that was committed before the call; parked and dead ones are settled. It holds no snapshot while it waits. Errors: object_not_in_prerequisite_state, with what is left, when the timeout is over; active_sql_transaction inside a transaction block or a function; undefined_object, null_value_not_allowed.';

CREATE VIEW outbox.blocked_keys AS
    SELECT r.name AS relay,
           head.entity_type,
           coalesce(head.ordering_key, head.entity_id) AS ordering_key,
           head.id,
           head.state,
           head.reason,
           head.since,
           k.waiting,
           head.next_attempt_at,
           head.last_error
      FROM (SELECT relay_id, min(id) AS id, count(*) - 1 AS waiting
              FROM outbox.parked
             WHERE key_hash IS NOT NULL AND (state = 'parked' OR blocking)
             GROUP BY relay_id, key_hash) AS k
      JOIN outbox.parked AS head USING (relay_id, id)
      JOIN outbox.relay AS r USING (relay_id);
COMMENT ON VIEW outbox.blocked_keys IS 'The ordering keys that wait for an event that is parked, or dead and blocking: that event (id, state, reason, since when, next attempt, last error), and how many wait behind it.';

CREATE FUNCTION outbox.lane_of(
    relay_id       integer,
    id             bigint,
    event_type     text,
    entity_type    text,
    entity_id      text,
    ordering_key   text,
    initiator_type text
) RETURNS smallint
    LANGUAGE c STABLE PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_lane_of';
COMMENT ON FUNCTION outbox.lane_of(integer, bigint, text, text, text, text, text) IS
    'The lane of the relay that the event with these columns belongs to; null: the relay''s filter leaves the event out, or there is no such relay.';

CREATE FUNCTION outbox.lane_of_key(
    lanes          integer,
    id             bigint,
    entity_type    text,
    entity_id      text,
    ordering_key   text
) RETURNS smallint
    LANGUAGE c IMMUTABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lane_of_key';
COMMENT ON FUNCTION outbox.lane_of_key(integer, bigint, text, text, text) IS
    'Of so many lanes, the one that the event with these columns belongs to, whatever filter the relay has.';

CREATE FUNCTION outbox.verify(
    relay          text,
    since          timestamptz DEFAULT NULL,
    until          timestamptz DEFAULT NULL,
    OUT event_type text,
    OUT captured   bigint,
    OUT settled    bigint,
    OUT pending    bigint,
    OUT parked     bigint,
    OUT dead       bigint,
    OUT problem    text
) RETURNS SETOF record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_verify';
COMMENT ON FUNCTION outbox.verify(text, timestamptz, timestamptz) IS
    'Compares what was captured between two times (whole minutes; null: as far as the log goes) with what the relay''s lanes counted: captured = settled + pending + parked + dead, a row per event type. problem says what does not add up; null: all does. Errors: undefined_object, null_value_not_allowed.';

CREATE FUNCTION outbox.commit_time(xid xid8) RETURNS timestamptz
    LANGUAGE c STRICT
    AS 'MODULE_PATHNAME', 'outbox_commit_time';
COMMENT ON FUNCTION outbox.commit_time(xid8) IS
    'When a transaction that wrote events committed; null: not known, as it was before the server was started, before 65,536 later ones, or by COMMIT PREPARED.';

CREATE FUNCTION outbox.state_of(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS text
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_state_of';
COMMENT ON FUNCTION outbox.state_of(integer, smallint, bigint, xid8) IS
    'Of an event in the log and the lane of the relay that it belongs to: unclaimed, claimed, or processed, which the lane has settled (parked and dead events, too). Null: it was there before the relay began.';

CREATE FUNCTION outbox.claimed_at(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS timestamptz
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_claimed_at';
COMMENT ON FUNCTION outbox.claimed_at(integer, smallint, bigint, xid8) IS
    'When the lane claimed the event. Null: it has not, or has settled it.';

CREATE FUNCTION outbox.claim_count(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS integer
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_claim_count';
COMMENT ON FUNCTION outbox.claim_count(integer, smallint, bigint, xid8) IS
    'How often the lane has claimed the event that it has claimed now: more than once after a lost connection or outbox.reclaim(). Null: it is not claimed.';

CREATE FUNCTION outbox.processed_at(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS timestamptz
    LANGUAGE c STABLE STRICT PARALLEL SAFE COST 1000
    AS 'MODULE_PATHNAME', 'outbox_processed_at';
COMMENT ON FUNCTION outbox.processed_at(integer, smallint, bigint, xid8) IS
    'When the lane recorded that it has settled the event. Null: it has not, or the record is gone.';

CREATE FUNCTION outbox.find_relay(relay text) RETURNS integer
    LANGUAGE c STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_find_relay';
COMMENT ON FUNCTION outbox.find_relay(text) IS 'The relay_id of a relay. Errors: undefined_object.';

-- One row for each event, so that the indexes of the log on id answer WHERE id and ORDER BY id: a part with a condition of
-- its own, or a join, would first be read as a whole.
CREATE FUNCTION outbox.events(relay text) RETURNS TABLE (
    id              bigint,
    event_id        uuid,
    event_type      text,
    entity_type     text,
    entity_id       text,
    payload         json,
    workspace_id    text,
    project_id      text,
    initiator_id    text,
    initiator_type  text,
    created_at      timestamptz,
    claimed_at      timestamptz,
    processed_at    timestamptz,
    claim_count     integer,
    state           text
)
    LANGUAGE sql STABLE PARALLEL SAFE
BEGIN ATOMIC
    SELECT e.id, e.event_id, e.event_type, e.entity_type, e.entity_id, e.payload, e.workspace_id, e.project_id,
           e.initiator_id, e.initiator_type, e.created_at, e.claimed_at, e.processed_at, e.claim_count, e.state
      FROM (SELECT l.id, l.event_id, l.event_type, l.entity_type, l.entity_id, l.payload, l.workspace_id, l.project_id,
                   l.initiator_id, l.initiator_type, l.created_at,
                   outbox.claimed_at(l.relay_id, l.lane, l.id, l.xid) AS claimed_at,
                   outbox.processed_at(l.relay_id, l.lane, l.id, l.xid) AS processed_at,
                   outbox.claim_count(l.relay_id, l.lane, l.id, l.xid) AS claim_count,
                   CASE WHEN NOT EXISTS (SELECT FROM outbox.parked AS p WHERE p.relay_id = l.relay_id AND p.id = l.id)
                        THEN outbox.state_of(l.relay_id, l.lane, l.id, l.xid) END AS state
              FROM (SELECT r.*, outbox.lane_of(r.relay_id, r.id, r.event_type, r.entity_type, r.entity_id,
                                               r.ordering_key, r.initiator_type) AS lane
                      FROM (SELECT *, (SELECT outbox.find_relay(events.relay)) AS relay_id FROM outbox.event) AS r) AS l
            UNION ALL
            SELECT p.id, p.event_id, p.event_type, p.entity_type, p.entity_id, p.payload, p.workspace_id, p.project_id,
                   p.initiator_id, p.initiator_type, p.created_at, p.parked_at, NULL, p.attempts,
                   CASE p.relay_id WHEN (SELECT outbox.find_relay(events.relay)) THEN p.state END
              FROM outbox.parked AS p) AS e
     WHERE e.state IS NOT NULL;
END;
COMMENT ON FUNCTION outbox.events(text) IS
    'The view outbox.outbox for any relay: the events that its filter lets through, and since it began. Errors: undefined_object.';

CREATE FUNCTION outbox.trace(
    event_id            uuid,
    OUT relay           text,
    OUT lane            smallint,
    OUT state           text,
    OUT since           timestamptz,
    OUT detail          text,
    OUT attempts        integer,
    OUT next_attempt_at timestamptz,
    OUT last_error      text,
    OUT claimed_at      timestamptz,
    OUT processed_at    timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET datestyle = 'ISO'
    AS 'MODULE_PATHNAME', 'outbox_trace';
COMMENT ON FUNCTION outbox.trace(uuid) IS
    'Where an event is: a row per relay, with its state as in outbox.outbox (or left out), since when, and what it waits for. relay null: no relay has it, for it is uncommitted, unknown, or gone from the log.';

CREATE VIEW outbox.outbox AS SELECT * FROM outbox.events('default');
COMMENT ON VIEW outbox.outbox IS 'The events of the log and what has become of them for the relay default, in the shape of a classic outbox table.';
COMMENT ON COLUMN outbox.outbox.claimed_at IS 'Since when the relay has had the event in hand; of a parked or dead one, when it was set aside. Null of others.';
COMMENT ON COLUMN outbox.outbox.processed_at IS 'When the relay recorded that the event was delivered, or discarded; of one that was parked in between, when it was set aside. Null: it was not, or the record is gone.';
COMMENT ON COLUMN outbox.outbox.claim_count IS 'How often the event was claimed, this time included; of a parked or dead one, how often the broker refused it. Null of others.';
COMMENT ON COLUMN outbox.outbox.state IS 'unclaimed: it waits in the log. claimed: the relay has read it. processed: delivered. parked: set aside, it will be sent. dead: set aside until someone decides.';

CREATE FUNCTION outbox.stats(
    OUT relay            text,
    OUT lane             smallint,
    OUT state            text,
    OUT since            timestamptz,
    OUT detail           text,
    OUT pid              integer,
    OUT broker           text,
    OUT published        bigint,
    OUT confirmed        bigint,
    OUT returned         bigint,
    OUT refused          bigint,
    OUT republished      bigint,
    OUT filtered         bigint,
    OUT parked           bigint,
    OUT dead             bigint,
    OUT discarded        bigint,
    OUT order_breaks     bigint,
    OUT bytes            bigint,
    OUT reconnects       bigint,
    OUT in_flight        bigint,
    OUT claimed          bigint,
    OUT oldest_claim     timestamptz,
    OUT backlog          bigint,
    OUT oldest_pending   timestamptz,
    OUT rate             double precision,
    OUT delay_p50        interval,
    OUT delay_p95        interval,
    OUT delay_p99        interval,
    OUT commit_delay_p50 interval,
    OUT commit_delay_p95 interval,
    OUT commit_delay_p99 interval,
    OUT memory           bigint,
    OUT last_error       text,
    OUT last_error_at    timestamptz,
    OUT counted_since    timestamptz
) RETURNS SETOF record
    -- Counting a long backlog is estimated high: compiling for it would take longer than the count.
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off
    AS 'MODULE_PATHNAME', 'outbox_stats';
COMMENT ON FUNCTION outbox.stats() IS
    'A row per relay and lane: state, since when and why, and counts since counted_since (docs/delivery.md names each). backlog: events not yet settled, estimated beyond some 100,000. rate: events confirmed a second. memory and bytes are in bytes.';

CREATE FUNCTION outbox.reset_stats(relay text DEFAULT NULL) RETURNS void
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reset_stats';
COMMENT ON FUNCTION outbox.reset_stats(text) IS
    'Lets the counts, delays and last errors of the relay''s lanes in outbox.stats() begin anew. Null: those of all relays of this database, and outbox.capture_stats(). At once, whatever becomes of the transaction, but for the events discarded by hand. Errors: undefined_object.';

CREATE FUNCTION outbox.capture_stats(
    OUT target       regclass,
    OUT events       bigint,
    OUT failures     bigint,
    OUT suppressed   bigint,
    OUT oversized    bigint,
    OUT last_event   timestamptz,
    OUT last_failure timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_capture_stats';
COMMENT ON FUNCTION outbox.capture_stats() IS
    'A row per table of this database with what capture did, in transactions that committed: events written, failures recorded, changes suppressed by outbox.capture_off(), events whose payload was truncated for its size. A partition counts by itself. target null: the sum of all tables, of any database, beyond the 1024 that are counted.';

CREATE FUNCTION outbox.delay_stats(
    OUT relay            text,
    OUT lane             smallint,
    OUT events           bigint,
    OUT seconds          double precision[],
    OUT delays           bigint[],
    OUT delay_sum        double precision,
    OUT commit_delays    bigint[],
    OUT commit_delay_sum double precision
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_delay_stats';
COMMENT ON FUNCTION outbox.delay_stats() IS
    'The delays of each lane as histograms: of so many events confirmed, how many took less than each of the seconds from capture to confirm (delays) and from commit to confirm (commit_delays), and the sums in seconds.';

CREATE FUNCTION outbox.queue_stats(
    OUT relay    text,
    OUT queue    text,
    OUT messages bigint,
    OUT seen_at  timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_queue_stats';
COMMENT ON FUNCTION outbox.queue_stats() IS
    'A row per queue that a relay watches (option watch_queues): how many messages were ready for consumers when the broker was last asked, and when that was. Null: it is not known, as of a queue that is missing.';

CREATE VIEW outbox.stat_relay AS SELECT * FROM outbox.stats();
COMMENT ON VIEW outbox.stat_relay IS 'outbox.stats() as a view.';

-- The one list of what can be wrong: outbox.health() and outbox.metrics() show what is on it. failing: events do not get
-- out, or not in time. degraded: somebody should look at it, the rest goes on.
CREATE FUNCTION outbox.problems(
    max_delay    interval DEFAULT '5 minutes',
    OUT severity text,
    OUT problem  text,
    OUT relay    text,
    OUT lane     smallint,
    OUT detail   text
) RETURNS SETOF record
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS $problems$
    WITH lanes AS MATERIALIZED (
        -- A relay that is to send what was there before it is not late from the start, nor is one that was paused.
        SELECT s.*, coalesce(greatest(s.oldest_pending, r.created_at, r.resumed_at) < clock_timestamp() - max_delay, false)
                    AND s.oldest_pending IS NOT NULL AS late
          FROM outbox.stats() AS s LEFT JOIN outbox.relay AS r ON r.name = s.relay
         WHERE NOT pg_is_in_recovery()
    )
    -- A lane in trouble, or one that is behind for no reason of its own.
    SELECT CASE WHEN l.state = 'failing' OR l.late AND l.state <> 'paused' THEN 'failing' ELSE 'degraded' END,
           coalesce(trouble.problem, 'behind'), l.relay, l.lane,
           concat_ws('; ', l.detail, CASE WHEN l.backlog > 0
                                          THEN format('%s events wait, the oldest since %s', l.backlog, l.oldest_pending) END)
      FROM lanes AS l
      LEFT JOIN (VALUES ('unconfigured',      'no broker'),
                        ('connecting',        'broker away'),
                        ('backing off',       'broker away'),
                        ('waiting for lease', 'no lease'),
                        ('blocked',           'broker blocks'),
                        ('waiting for queue', 'consumers behind'),
                        ('holding',           'held'),
                        ('probing',           'held'),
                        ('paused',            'paused'),
                        ('stopped',           'no worker'),
                        ('failing',           'lane fails')) AS trouble (state, problem) USING (state)
     WHERE l.late
        OR CASE l.state WHEN 'connecting' THEN l.last_error_at > l.since - interval '1 minute' -- not the first try
                        WHEN 'stopped' THEN l.backlog > 0
                        ELSE trouble.problem IS NOT NULL END
    UNION ALL
    SELECT 'degraded', 'dead events', l.relay, NULL, format('%s: outbox.redrive() or outbox.discard() decides about them', l.dead)
      FROM lanes AS l
     WHERE l.dead > 0
    UNION ALL
    SELECT 'degraded', 'parked events', r.name, NULL, format('%s, the oldest since %s: see outbox.parked', count(*), min(p.parked_at))
      FROM outbox.parked AS p
      JOIN outbox.relay AS r USING (relay_id)
     WHERE p.state = 'parked'
     GROUP BY r.name
    HAVING min(p.parked_at) < clock_timestamp() - max_delay
    UNION ALL
    SELECT 'degraded', 'capture failures', NULL, NULL, format('%s changes went on without their events: outbox.reconcile() emits them', count(*))
      FROM outbox.capture_failure
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'archive fails', NULL, NULL,
           string_agg(format('slice %s, %s times in a row: %s', slice, failures, error), '; ' ORDER BY slice)
      FROM outbox.archiving
     WHERE failures > 0 AND done_at IS NULL AND outbox.kept_by(slice) @> '{archive}'
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'log full', NULL, NULL, 'no slice is free, so the log grows where it is: outbox.slices says what keeps each'
     WHERE outbox.turn_due() AND NOT EXISTS (SELECT FROM outbox.slice WHERE until IS NULL AND NOT writing)
    UNION ALL
    SELECT 'degraded', 'events soon lost', r.name, NULL::smallint,
           format('the log has %s, and above %s the relay loses what it has not settled', pg_size_pretty(outbox.log_size()),
                  pg_size_pretty(outbox.max_retained(r.options)))
      FROM outbox.relay AS r
     WHERE outbox.log_size() > 0.7 * outbox.max_retained(r.options)
       AND EXISTS (SELECT FROM outbox.slice AS s CROSS JOIN LATERAL outbox.unsettled_in(s.slice) AS u
                    WHERE s.until IS NOT NULL AND u.relay_id = r.relay_id)
    UNION ALL
    SELECT 'degraded', 'no keeper', NULL, NULL, 'no lane is started in this database: see outbox_relay.databases, max_worker_processes and the server''s log'
     WHERE NOT pg_is_in_recovery()
       AND NOT EXISTS (SELECT FROM pg_stat_activity
                        WHERE datname = current_database() AND backend_type = 'outbox_relay keeper')
    $problems$;
COMMENT ON FUNCTION outbox.problems(interval) IS
    'A row for everything that is wrong now (docs/monitoring.md names each problem), of severity failing or degraded. max_delay: an event that has waited for longer is late, which is failing; a parked one is degraded. On a standby, lanes are not looked at.';

CREATE FUNCTION outbox.health(
    max_delay   interval DEFAULT '5 minutes',
    OUT status  text,
    OUT reasons text[]
) RETURNS record
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_health';
COMMENT ON FUNCTION outbox.health(interval) IS
    'One row, for a probe: status is ok, degraded or failing, and reasons says why, the worst first. max_delay: see outbox.problems(). Also answers when the library is not preloaded: failing. Errors: null_value_not_allowed.';

CREATE FUNCTION outbox.metrics() RETURNS text
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_metrics';
COMMENT ON FUNCTION outbox.metrics() IS
    'The statistics of this database in the text format of OpenMetrics: what outbox.stats(), outbox.capture_stats() and outbox.problems() say.';

--
-- Privileges: nothing to the public; monitoring to pg_monitor (docs/getting-started.md has the GRANT lines).
--
REVOKE ALL ON ALL ROUTINES IN SCHEMA outbox FROM PUBLIC;
REVOKE ALL ON ALL TABLES IN SCHEMA outbox FROM PUBLIC;
GRANT USAGE ON SCHEMA outbox TO pg_monitor;
GRANT EXECUTE ON FUNCTION
    outbox.capture_stats(),
    outbox.claim_count(integer, smallint, bigint, xid8),
    outbox.claimed_at(integer, smallint, bigint, xid8),
    outbox.delay_stats(),
    outbox.events(text),
    outbox.find_relay(text),
    outbox.free_disk_space(regclass),
    outbox.health(interval),
    outbox.kept_by(smallint),
    outbox.lane_of(integer, bigint, text, text, text, text, text),
    outbox.log_size(),
    outbox.metrics(),
    outbox.problems(interval),
    outbox.processed_at(integer, smallint, bigint, xid8),
    outbox.queue_stats(),
    outbox.rule_of(bytea),
    outbox.state_of(integer, smallint, bigint, xid8),
    outbox.stats(),
    outbox.trace(uuid),
    outbox.unsettled(text, pg_snapshot, integer),
    outbox.verify(text, timestamptz, timestamptz)
    TO pg_monitor;
GRANT SELECT ON outbox.rules, outbox.slices, outbox.stat_archive, outbox.stat_relay TO pg_monitor;
GRANT EXECUTE ON PROCEDURE outbox.drain(text, interval) TO pg_monitor;

-- What pg_dump carries: relays, parked and dead events, and where to archive. Never the log or the progress: their transaction ids mean nothing
-- elsewhere.
SELECT pg_catalog.pg_extension_config_dump('outbox.relay', '');
SELECT pg_catalog.pg_extension_config_dump('outbox.dropped_default', '');
SELECT pg_catalog.pg_extension_config_dump('outbox.parked', '');
SELECT pg_catalog.pg_extension_config_dump('outbox.relay_id', '');
SELECT pg_catalog.pg_extension_config_dump('outbox.archive', '');

SELECT outbox.start_keeper();
