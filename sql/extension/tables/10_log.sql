
-- The event log. The library writes each row once, and never updates it.

CREATE TABLE outbox.event (
    id             bigint      NOT NULL,
    xid            xid8        NOT NULL,
    slice          smallint    NOT NULL,
    event_id       uuid        NOT NULL,
    event_type     text        NOT NULL,
    entity_type    text,
    entity_id      text,
    ordering_key   text,
    payload        json        NOT NULL,
    workspace_id   text,
    project_id     text,
    initiator_id   text,
    initiator_type text        NOT NULL DEFAULT 'USER',
    schema_version text,
    headers        jsonb,
    created_at     timestamptz NOT NULL
) PARTITION BY LIST (slice);
COMMENT ON TABLE outbox.event IS
    'The append-only log of events. Only the extension''s own triggers, functions and workers can write to it.';
COMMENT ON COLUMN outbox.event.id IS
    'A unique, increasing hybrid logical clock, in microseconds since 1970. It orders the events of a transaction, and those of '
    'a row.';
COMMENT ON COLUMN outbox.event.xid IS 'Top-level transaction that wrote the event.';
COMMENT ON COLUMN outbox.event.slice IS 'The partition that holds the row. Readers do not need it.';
COMMENT ON COLUMN outbox.event.event_id IS 'A UUIDv7 that encodes id, unless the caller or an adopted table has supplied a UUID.';
COMMENT ON COLUMN outbox.event.event_type IS 'At most 255 bytes, because it is the default routing key.';
COMMENT ON COLUMN outbox.event.ordering_key IS 'If this is null, entity_id is the ordering key.';
COMMENT ON COLUMN outbox.event.payload IS 'Sent byte for byte (in UTF-8).';
COMMENT ON COLUMN outbox.event.created_at IS 'The time of capture. Use id, not this column, to order events.';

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

-- The slices form a ring: one is being written, some are full, and the others are free. The keeper turns it.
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
COMMENT ON TABLE outbox.slice IS 'The state of each partition of outbox.event. See also the view outbox.slices.';
COMMENT ON COLUMN outbox.slice.since IS 'When writing last moved to this slice.';
COMMENT ON COLUMN outbox.slice.until IS 'When writing moved on to the next slice. Null if this slice is current or free.';
COMMENT ON COLUMN outbox.slice.highest_id IS
    'The highest id at the last truncation, kept so that IDs never go backward. 0 if the slice was never truncated.';
COMMENT ON COLUMN outbox.slice.truncated_until IS
    'The value of until at the last truncation. Null if the slice was never truncated.';

-- Writers read outbox.slice, so an update could not add these columns there without blocking them.
CREATE TABLE outbox.slice_release (
    slice       smallint  PRIMARY KEY,
    relay_ids   integer[] NOT NULL,
    unsettled   integer[] NOT NULL,
    released_at timestamptz
);
COMMENT ON TABLE outbox.slice_release IS 'Internal. The full slices that a new dump does not need.';
COMMENT ON COLUMN outbox.slice_release.relay_ids IS 'The relays that existed at the release.';
COMMENT ON COLUMN outbox.slice_release.unsettled IS 'Those of them that were to lose events of the slice to max_retained.';
COMMENT ON COLUMN outbox.slice_release.released_at IS 'A time after this row was committed. Every later snapshot sees the row.';

CREATE TABLE outbox.emitted (
    event_id uuid   PRIMARY KEY,
    id       bigint NOT NULL
);
COMMENT ON TABLE outbox.emitted IS
    'Maps the UUIDs that callers have supplied to the IDs of their events, so that a repeated UUID makes no second event.';

CREATE TABLE outbox.carried_event (
    id             bigint      PRIMARY KEY,
    relay_ids      integer[]   NOT NULL,
    event_id       uuid        NOT NULL,
    event_type     text        NOT NULL,
    entity_type    text,
    entity_id      text,
    ordering_key   text,
    payload        json        NOT NULL,
    workspace_id   text,
    project_id     text,
    initiator_id   text,
    initiator_type text        NOT NULL,
    schema_version text,
    headers        jsonb,
    created_at     timestamptz NOT NULL
);
COMMENT ON TABLE outbox.carried_event IS
    'The undelivered events of a restored dump. They move into the log as soon as a relay or pull is resumed, or a relay is dropped.';
COMMENT ON COLUMN outbox.carried_event.relay_ids IS 'The relays that had not settled the event.';

CREATE TABLE outbox.undelivered (
    destination_id bigint      NOT NULL,
    lowest_id      bigint      NOT NULL,
    highest_id     bigint      NOT NULL,
    since          timestamptz NOT NULL DEFAULT clock_timestamp(),
    state          text        NOT NULL CHECK (state IN ('discarded', 'dropped', 'replaced')),
    ids            bigint[]    NOT NULL
);
CREATE INDEX undelivered_highest ON outbox.undelivered (highest_id);
-- Without a replica identity, a publication FOR ALL TABLES would make deletes fail.
ALTER TABLE outbox.undelivered REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.undelivered IS
    'The IDs of events that a relay or webhook will never deliver, for traces. A row stays until the log has moved past it.';
COMMENT ON COLUMN outbox.undelivered.destination_id IS 'A relay_id or a webhook_id.';
COMMENT ON COLUMN outbox.undelivered.ids IS 'Empty for events that a version before 1.3 has dropped, without recording which.';
