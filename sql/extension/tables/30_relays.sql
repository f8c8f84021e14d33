
-- Relays, their positions, and their parked events.

CREATE SEQUENCE outbox.relay_id AS integer START 2;
COMMENT ON SEQUENCE outbox.relay_id IS 'Numbers the relays. An ID is never reused, and 1 belongs to the relay "default".';

CREATE TABLE outbox.relay (
    relay_id          integer     PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    name              text        NOT NULL UNIQUE CHECK (name <> '' AND octet_length(name) <= 63),
    -- One query reads these two options of all relays, so an invalid value would stop every relay.
    options           jsonb       NOT NULL DEFAULT '{}'
        CHECK ((options ->> 'lanes')::integer BETWEEN 1 AND 32 AND (options ->> 'max_retained')::bigint > 0),
    lanes             smallint    NOT NULL DEFAULT 1,
    lanes_change      pg_snapshot,
    log_id            uuid        NOT NULL,
    created_at        timestamptz NOT NULL DEFAULT now(),
    start             pg_snapshot,
    start_id          bigint,
    discarded         bigint      NOT NULL DEFAULT 0,
    paused_at         timestamptz,
    paused_by         text,
    pause_reason      text,
    resumed_at        timestamptz,
    resumed_by        text,
    paused            boolean     NOT NULL GENERATED ALWAYS AS (paused_at IS NOT NULL AND resumed_at IS NULL) STORED,
    unused            boolean     NOT NULL DEFAULT false,
    guarded_at        timestamptz,
    filter_changed_at timestamptz,
    lost_at           timestamptz
);
COMMENT ON TABLE outbox.relay IS 'Relays and their options: change them with outbox.alter_relay().';
COMMENT ON COLUMN outbox.relay.lanes IS 'The current number of lanes. The option of the same name has the requested number.';
COMMENT ON COLUMN outbox.relay.lanes_change IS
    'Set while the number of lanes changes. The old lanes settle the events visible in this snapshot, and the new lanes start '
    'from it.';
COMMENT ON COLUMN outbox.relay.log_id IS
    'If it differs from outbox.installation, the relay was restored or copied, and is paused until outbox.resume_destination().';
COMMENT ON COLUMN outbox.relay.start IS
    'The relay skips the events that are visible in this snapshot, up to start_id if that is set. Null if it started with the '
    'first event.';
COMMENT ON COLUMN outbox.relay.discarded IS 'The number of events that were discarded manually or because of max_retained.';
COMMENT ON COLUMN outbox.relay.lost_at IS 'When it last lost events to max_retained. That is a problem until it is resumed.';
COMMENT ON COLUMN outbox.relay.paused_at IS
    'The start of the last pause, which may have ended. paused_by and pause_reason describe the same pause.';
COMMENT ON COLUMN outbox.relay.resumed_at IS 'When resumed_by ended the last pause. Null if it has not ended.';
COMMENT ON COLUMN outbox.relay.paused IS 'Whether the last pause is still in effect.';
COMMENT ON COLUMN outbox.relay.unused IS 'This is the automatic relay "default", and it was never altered or given a URL.';
COMMENT ON COLUMN outbox.relay.guarded_at IS
    'When the migration guard paused this relay. It equals paused_at until a user pauses the relay again.';

CREATE TABLE outbox.dropped_default (
    dropped_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE outbox.dropped_default IS
    'Has a row if the relay "default" was dropped. That relay is then not created again automatically.';

CREATE TABLE outbox.exchange_claim (
    log_id uuid PRIMARY KEY
);
-- This row allocates the pages, so that a claim needs no space on a full disk.
INSERT INTO outbox.exchange_claim VALUES ('00000000-0000-0000-0000-000000000000');
COMMENT ON TABLE outbox.exchange_claim IS
    'Internal. Has this database''s log_id if its relay "default" may publish to the exchange "outbox" without naming it.';

CREATE TABLE outbox.declared_queue (
    relay_id    integer,
    queue       text,
    declared_at timestamptz DEFAULT clock_timestamp(),
    watched     text        NOT NULL CHECK (watched IN ('dead letters', 'expiry', 'nothing')),
    PRIMARY KEY (relay_id, queue, declared_at)
);
COMMENT ON TABLE outbox.declared_queue IS
    'What outbox.health() watches for each queue of outbox.declare_queue(). The newest row of a queue counts. Rows are only '
    'added, so that calls in open transactions never wait for each other. Delete those of a queue that no longer exists.';

-- These two tables have the same slices as the log, and each slice is truncated together with the events of its time.
CREATE TABLE outbox.progress (
    slice       smallint       NOT NULL,
    relay_id    integer        NOT NULL,
    lane        smallint       NOT NULL,
    seq         bigint         NOT NULL,
    done        pg_snapshot    NOT NULL,
    upper       pg_snapshot,
    last_id     bigint,
    outstanding int8multirange NOT NULL DEFAULT '{}',
    highest_id  bigint         NOT NULL DEFAULT 0,
    settled     bigint         NOT NULL DEFAULT 0,
    timeline    integer        NOT NULL DEFAULT 0,
    recorded_at timestamptz    NOT NULL DEFAULT clock_timestamp(),
    ahead_id    bigint,
    PRIMARY KEY (relay_id, lane, seq, slice),
    CHECK ((upper IS NULL) = (last_id IS NULL))
) PARTITION BY LIST (slice);
COMMENT ON TABLE outbox.progress IS
    'The positions of lanes. The table is append-only, and the row with the highest seq is current.';
COMMENT ON COLUMN outbox.progress.done IS 'All events visible in this snapshot are settled, except those in outstanding.';
COMMENT ON COLUMN outbox.progress.upper IS 'The upper snapshot of the open window. Null if no window is open.';
COMMENT ON COLUMN outbox.progress.last_id IS 'The last ID that was read from the open window.';
COMMENT ON COLUMN outbox.progress.outstanding IS 'The IDs that are read but not settled.';
COMMENT ON COLUMN outbox.progress.ahead_id IS
    'An event that was delivered as a probe before the lane came to it. The lane reads on to it, even beyond max_parked.';
COMMENT ON COLUMN outbox.progress.highest_id IS 'The highest ID read so far. No settled event has a higher one.';
COMMENT ON COLUMN outbox.progress.settled IS 'The total number of events that the lane has settled.';
COMMENT ON COLUMN outbox.progress.timeline IS
    'The server''s timeline at the time of this record. A restore or promotion starts a new timeline, and may have lost later '
    'records.';

CREATE TABLE outbox.tally (
    slice      smallint    NOT NULL,
    relay_id   integer     NOT NULL,
    lane       smallint    NOT NULL,
    minute     timestamptz NOT NULL,
    event_type text        NOT NULL,
    events     bigint      NOT NULL
) PARTITION BY LIST (slice);
COMMENT ON TABLE outbox.tally IS
    'Append-only counts of settled events. They are independent of positions, so outbox.verify() can compare them with the log.';
COMMENT ON COLUMN outbox.tally.minute IS 'The minute in which the events were captured.';

DO $slices$
BEGIN
    FOR i IN 0..7 LOOP
        EXECUTE format('CREATE TABLE outbox.progress_%s PARTITION OF outbox.progress FOR VALUES IN (%s)', i, i);
        EXECUTE format('CREATE TABLE outbox.tally_%s PARTITION OF outbox.tally FOR VALUES IN (%s)', i, i);
    END LOOP;
END
$slices$;

-- A parked event is a full copy, so the log need not keep it, and a dump includes it.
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
-- After a restore, the clock of event IDs is raised to the highest parked ID.
CREATE INDEX parked_id ON outbox.parked (id);
CREATE INDEX parked_dead_event ON outbox.parked (event_id) WHERE state = 'dead';
-- The views show the ID as text. A query that also names the relay writes relay_id + 0, for the reason that follows.
CREATE INDEX parked_event ON outbox.parked ((event_id::text), relay_id);
-- A relay with a consumer keeps nothing in memory, and searches these. Their first conditions keep other queries away:
-- with stale statistics, the planner would prefer them to the primary key, and read all rows of a relay to find one.
CREATE INDEX parked_due ON outbox.parked (relay_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL AND state = 'parked';
CREATE INDEX parked_keys ON outbox.parked (relay_id, key_hash, id) WHERE key_hash IS NOT NULL AND (state = 'parked' OR blocking);
COMMENT ON TABLE outbox.parked IS
    'The events that relays could not deliver. A parked event is retried automatically, and a dead one is not. Change them with '
    'outbox.retry_now(), skip_event(), resend() and discard_dead().';
COMMENT ON COLUMN outbox.parked.key_hash IS
    'The hash of the entity type and ordering key. Events with the same hash stay in order. Null for an unordered event.';
COMMENT ON COLUMN outbox.parked.state IS 'parked: the event will be retried. dead: it stays until it is resent or discarded.';
COMMENT ON COLUMN outbox.parked.reason IS
    'refused: the broker, handler or transform failed it. unroutable: its routing key reaches no queue. waiting: an earlier '
    'event of its key is parked, or its circuit is open. unfit: it can never be delivered as it is. skipped: outbox.skip_event() '
    'was called.';
COMMENT ON COLUMN outbox.parked.attempts IS 'The number of refusals. Only refusals count toward max_attempts.';
COMMENT ON COLUMN outbox.parked.next_attempt_at IS
    'The time of the next retry. For an unroutable event, the time of the next probe of its routing key when this row was '
    'written. Null if the event waits for its turn.';
COMMENT ON COLUMN outbox.parked.parked_at IS 'When the event was parked.';
COMMENT ON COLUMN outbox.parked.since IS
    'When the event got its current reason, or became dead. For an unroutable event, the wait behind an expired one counts too.';
COMMENT ON COLUMN outbox.parked.last_error IS 'The latest error, or the reason why the event was skipped.';
COMMENT ON COLUMN outbox.parked.late IS
    'Whether a later event of its key may have been delivered. The event then has the header outbox-late.';
COMMENT ON COLUMN outbox.parked.blocking IS
    'Whether the later events of its key wait for this dead event, because of the option "on_dead": "block".';
