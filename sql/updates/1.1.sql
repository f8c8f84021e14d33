
-- The changes of release 1.1.

-- pg_dump reads a configuration sequence even with --schema-only, which fails for every role without privileges on it.
-- Removing the sequence from the extension unmarks it. outbox.create_relay() skips the ids of restored relays.
ALTER EXTENSION outbox_relay DROP SEQUENCE outbox.relay_id;
ALTER EXTENSION outbox_relay ADD SEQUENCE outbox.relay_id;

-- A new partition gets a copy of the capture trigger, for which its owner needs EXECUTE. The library does not accept this grant
-- for CREATE TRIGGER. Where an administrator had already made it, the equivalent grant of outbox.track() keeps its meaning.
DO $$
BEGIN
    IF has_function_privilege('public', 'outbox.capture()', 'EXECUTE') THEN
        GRANT EXECUTE ON FUNCTION outbox.track(regclass, jsonb) TO PUBLIC;
    END IF;
END
$$;
GRANT EXECUTE ON FUNCTION outbox.capture() TO PUBLIC;

-- Rules must also follow migrations that run with session_replication_role = replica.
DO $$
DECLARE
    guard name;
BEGIN
    FOR guard IN SELECT evtname FROM pg_event_trigger WHERE evtfoid = 'outbox.guard_rules()'::regprocedure AND evtenabled = 'O' LOOP
        EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', guard);
    END LOOP;
END
$$;

-- In 1.0 only a direct UPDATE could have stored a role, and nothing checked it.
UPDATE outbox.relay SET options = options - 'role' WHERE options ? 'role';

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

-- A worker plans its queries while these tables are still empty. So no primary key starts with inbox_id, and the other indexes
-- are partial: only one index suits each query.
CREATE TABLE outbox.inbox_seen (
    seen_at    timestamptz DEFAULT now() CHECK (seen_at IS NOT NULL),
    inbox_id   integer,
    message_id text COLLATE "C",
    PRIMARY KEY (message_id, inbox_id)
);
CREATE INDEX inbox_seen_expiry ON outbox.inbox_seen (inbox_id, seen_at) WHERE seen_at IS NOT NULL;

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
    PRIMARY KEY (id, inbox_id)
);
CREATE INDEX inbox_parked_key ON outbox.inbox_parked (inbox_id, key_hash, id) WHERE key_hash IS NOT NULL;
CREATE INDEX inbox_parked_due ON outbox.inbox_parked (inbox_id, next_attempt_at, id) WHERE next_attempt_at IS NOT NULL;

CREATE TABLE outbox.webhook (
    webhook_id       bigint      PRIMARY KEY,
    name             text        NOT NULL UNIQUE,
    url              text        NOT NULL,
    options          jsonb       NOT NULL,
    -- gen_random_uuid() uses the strong random source. Three have more than 256 random bits.
    secret           bytea       NOT NULL DEFAULT sha256(uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())),
    old_secret       bytea,
    old_secret_until timestamptz,
    log_id           uuid        NOT NULL,
    paused_at        timestamptz,
    pause_reason     text
);

CREATE TABLE outbox.webhook_change (
    webhook_id bigint  NOT NULL,
    retry      boolean NOT NULL
);
ALTER TABLE outbox.webhook_change REPLICA IDENTITY FULL;

-- These two are updated in place, and the free space keeps the updates HOT.
CREATE TABLE outbox.webhook_state (
    webhook_id    bigint PRIMARY KEY,
    last_id       bigint NOT NULL,
    backlog       bigint NOT NULL,
    dead          bigint NOT NULL,
    delivered     bigint NOT NULL,
    failed        bigint NOT NULL,
    dropped       bigint NOT NULL,
    dropped_at    timestamptz,
    failing_since timestamptz,
    disabled_at   timestamptz,
    not_before    timestamptz
) WITH (fillfactor = 45);

CREATE TABLE outbox.webhook_attempt (
    webhook_id  bigint,
    finished_at timestamptz NOT NULL,
    duration    interval    NOT NULL,
    message_id  uuid        NOT NULL,
    slot        integer,
    status      integer,
    event_type  text        NOT NULL,
    error       text,
    response    text        NOT NULL,
    PRIMARY KEY (webhook_id, slot)
) WITH (fillfactor = 70);

-- As with the inbox tables, only one index suits each of the worker's queries.
CREATE TABLE outbox.webhook_delivery (
    webhook_id      bigint,
    id              bigint,
    key_hash        bigint      NOT NULL,
    queued_at       timestamptz NOT NULL DEFAULT now(),
    next_attempt_at timestamptz,
    message_id      uuid        NOT NULL,
    attempts        integer     NOT NULL,
    dead            boolean     NOT NULL,
    event_type      text        NOT NULL,
    content_type    text        NOT NULL,
    body            text        NOT NULL,
    PRIMARY KEY (id, webhook_id)
) WITH (autovacuum_vacuum_scale_factor = 0.02);
CREATE INDEX webhook_delivery_key ON outbox.webhook_delivery (webhook_id, key_hash, id) WHERE NOT dead;
CREATE INDEX webhook_delivery_due ON outbox.webhook_delivery (webhook_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL;
CREATE INDEX webhook_delivery_dead ON outbox.webhook_delivery (webhook_id) WHERE dead;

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

CREATE TABLE outbox.schema_history (
    source      text        CHECK (source IN ('rule', 'emit')),
    name        text,
    version     integer,
    target      text,
    event_types jsonb       NOT NULL,
    schema      jsonb,
    created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (source, name, version)
);

CREATE EVENT TRIGGER outbox_guard_contracts ON ddl_command_end WHEN TAG IN ('CREATE VIEW', 'CREATE MATERIALIZED VIEW', 'CREATE FUNCTION')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_contracts ENABLE ALWAYS;
