
-- Inboxes and their messages.

CREATE TABLE outbox.inbox (
    inbox_id     integer     PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    name         text        NOT NULL UNIQUE CHECK (name <> '' AND octet_length(name) <= 63),
    options      jsonb       NOT NULL,
    log_id       uuid        NOT NULL,
    created_at   timestamptz NOT NULL DEFAULT now(),
    paused_at    timestamptz,
    paused_by    text,
    pause_reason text,
    resumed_by   text
);
COMMENT ON TABLE outbox.inbox IS 'Inboxes and their options. Change them with outbox.alter_inbox().';
COMMENT ON COLUMN outbox.inbox.log_id IS
    'If it differs from outbox.installation, the inbox was restored or copied, and is paused.';

-- A worker plans its queries while these tables are still empty. So no primary key starts with inbox_id, and the other
-- indexes are partial: only one index suits each query.
CREATE TABLE outbox.inbox_seen (
    seen_at      timestamptz DEFAULT now() CHECK (seen_at IS NOT NULL),
    inbox_id     integer,
    message_id   text        COLLATE "C",
    discarded_at timestamptz,
    PRIMARY KEY (message_id, inbox_id)
);
CREATE INDEX inbox_seen_expiry ON outbox.inbox_seen (inbox_id, seen_at) WHERE seen_at IS NOT NULL;
COMMENT ON TABLE outbox.inbox_seen IS 'IDs of the events that each inbox has handled or parked, kept for its dedup_retention.';

CREATE TABLE outbox.inbox_parked (
    id              bigint,
    inbox_id        integer,
    state           text        NOT NULL DEFAULT 'parked' CHECK (state IN ('parked', 'dead')),
    message_id      text,
    event           jsonb,
    body            bytea,
    properties      jsonb,
    key_hash        bigint,
    depth           integer     NOT NULL,
    attempts        integer     NOT NULL DEFAULT 0,
    parked_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
    failed_at       timestamptz,
    next_attempt_at timestamptz,
    last_error      text,
    skipped         boolean     NOT NULL DEFAULT false,
    PRIMARY KEY (id, inbox_id)
);
-- The event_id of the views.
CREATE INDEX inbox_parked_event ON outbox.inbox_parked ((coalesce(message_id, '#' || id::text)), inbox_id);
CREATE INDEX inbox_parked_key ON outbox.inbox_parked (inbox_id, key_hash, id) WHERE key_hash IS NOT NULL;
CREATE INDEX inbox_parked_due ON outbox.inbox_parked (inbox_id, next_attempt_at, id) WHERE next_attempt_at IS NOT NULL;
COMMENT ON TABLE outbox.inbox_parked IS
    'Events that wait for a retry, and dead letters. Change them with outbox.retry_now(), skip_event(), resend() and '
    'discard_dead().';
COMMENT ON COLUMN outbox.inbox_parked.event IS 'The envelope. Null if the message could not be decoded: see body and properties.';
COMMENT ON COLUMN outbox.inbox_parked.next_attempt_at IS 'Null if the event is dead, or waits behind another of its key.';
COMMENT ON COLUMN outbox.inbox_parked.skipped IS 'outbox.skip_event() has made it dead.';

CREATE TABLE outbox.trusted_owner (
    function text,
    owner    text,
    PRIMARY KEY (function, owner)
);
COMMENT ON TABLE outbox.trusted_owner IS
    'The handlers and transforms that may run as a superuser although this ordinary role owns them. A call adds a row if its '
    'option "role" names a superuser.';
