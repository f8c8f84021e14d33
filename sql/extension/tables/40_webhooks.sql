
-- Webhooks and their deliveries.

CREATE TABLE outbox.webhook (
    webhook_id        bigint PRIMARY KEY,
    name              text   NOT NULL UNIQUE,
    url               text   NOT NULL,
    options           jsonb  NOT NULL,
    -- gen_random_uuid() uses the strong random source. Three have more than 256 random bits.
    secret            bytea  NOT NULL DEFAULT sha256(uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())),
    old_secret        bytea,
    old_secret_until  timestamptz,
    log_id            uuid   NOT NULL,
    paused_at         timestamptz,
    pause_reason      text,
    secret_text       text,
    filter_changed_at timestamptz,
    auth              jsonb,
    got_tenant_later  boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE outbox.webhook IS 'Webhooks with their secrets. The view outbox.webhooks shows them without.';
COMMENT ON COLUMN outbox.webhook.webhook_id IS 'From the clock of event ids. The webhook receives events with higher ids.';
COMMENT ON COLUMN outbox.webhook.log_id IS
    'If it differs from outbox.installation, the webhook was restored or copied, and is paused.';
COMMENT ON COLUMN outbox.webhook.secret_text IS
    'An imported secret as it was given. Null stands for "whsec_" and the column secret in base64.';
COMMENT ON COLUMN outbox.webhook.auth IS 'The option "auth": OAuth2 client credentials, or a client certificate with its key.';
COMMENT ON COLUMN outbox.webhook.got_tenant_later IS 'It was created without a tenant, so it may have queued the events of others.';

CREATE TABLE outbox.webhook_change (
    webhook_id    bigint  NOT NULL,
    retry         boolean NOT NULL,
    retry_now     boolean,
    skip          uuid,
    reason        text,
    keeps_loss    boolean,
    cancelled_job bigint,
    skip_number   bigint,
    drop_through  bigint
);
-- One statement may resume thousands of webhooks, and reads the state of each.
CREATE INDEX webhook_change_retry ON outbox.webhook_change (webhook_id) WHERE retry;
-- Without a replica identity, a publication FOR ALL TABLES would make deletes fail.
ALTER TABLE outbox.webhook_change REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.webhook_change IS
    'Webhooks that the worker has to reload. With retry, it also enables them and makes their deliveries due.';
COMMENT ON COLUMN outbox.webhook_change.retry_now IS 'Makes its deliveries due, without fresh attempts.';
COMMENT ON COLUMN outbox.webhook_change.skip IS 'An event whose pending deliveries become dead, with reason as their error.';
COMMENT ON COLUMN outbox.webhook_change.keeps_loss IS 'The retry does not clear the report of lost events.';
COMMENT ON COLUMN outbox.webhook_change.cancelled_job IS 'A job whose deliveries are to be discarded.';
COMMENT ON COLUMN outbox.webhook_change.skip_number IS 'The id of the event to skip, if that is in outbox.webhook_deferred.';
COMMENT ON COLUMN outbox.webhook_change.drop_through IS 'The events up to this id are to be dropped, because of max_retained.';

-- These two tables are updated in place, and the free space keeps the updates HOT.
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
    not_before    timestamptz,
    outage_since  timestamptz,
    filtered      bigint NOT NULL DEFAULT 0,
    deferred      bigint NOT NULL DEFAULT 0,
    replaced      bigint NOT NULL DEFAULT 0,
    delete_routes jsonb,
    mostly_failing_since timestamptz,
    policy        bigint[],
    held_at       timestamptz,
    screened_for  text
) WITH (fillfactor = 45);
COMMENT ON TABLE outbox.webhook_state IS 'The counters and health of each webhook. Only the worker writes them.';
COMMENT ON COLUMN outbox.webhook_state.outage_since IS
    'When a second delivery failed, without a success since the first. Meaningless if failing_since is null.';
COMMENT ON COLUMN outbox.webhook_state.deferred IS 'The number of IDs in outbox.webhook_deferred. They are not in backlog.';
COMMENT ON COLUMN outbox.webhook_state.delete_routes IS
    'For each pattern of the option "requests", how many DELETEs have got status 404, or null once any has found its resource.';
COMMENT ON COLUMN outbox.webhook_state.mostly_failing_since IS
    'Since when more events have begun to wait than were delivered, while several keys fail. Successes do not reset it.';
COMMENT ON COLUMN outbox.webhook_state.policy IS 'Internal. The failure policy, as the worker has saved it. Null without a backlog.';
COMMENT ON COLUMN outbox.webhook_state.held_at IS
    'Since when it waits at an event with a tenant, because it has no tenant and does not say that it wants all.';
COMMENT ON COLUMN outbox.webhook_state.screened_for IS
    'Internal. What its stored deliveries are known to suit: "tenant", "no tenant", or "nobody" while they are withheld.';

CREATE TABLE outbox.webhook_attempt (
    webhook_id      bigint,
    finished_at     timestamptz NOT NULL,
    duration        interval    NOT NULL,
    message_id      uuid        NOT NULL,
    slot            integer,
    status          integer,
    event_type      text        NOT NULL,
    error           text,
    response        text        NOT NULL,
    request_headers jsonb,
    request_body    text,
    PRIMARY KEY (webhook_id, slot)
) WITH (fillfactor = 70);
COMMENT ON TABLE outbox.webhook_attempt IS 'The last 10 successful and 20 failed requests of each webhook.';

-- The worker plans its queries while this table is still empty. So the primary key does not start with webhook_id, and
-- the other indexes are partial: only one index suits each query.
CREATE TABLE outbox.webhook_delivery (
    webhook_id       bigint,
    id               bigint,
    key_hash         bigint      NOT NULL,
    queued_at        timestamptz NOT NULL DEFAULT now(),
    next_attempt_at  timestamptz,
    message_id       uuid        NOT NULL,
    attempts         integer     NOT NULL,
    dead             boolean     NOT NULL,
    event_type       text        NOT NULL,
    content_type     text        NOT NULL,
    body             text,
    first_failed_at  timestamptz,
    headers          text,
    awaits_transform boolean     NOT NULL DEFAULT false,
    event_id         uuid,
    -- The default gives dead deliveries from the dump of an older version their whole dead_retention.
    died_at          timestamptz NOT NULL DEFAULT now(),
    last_error       text,
    job_id           bigint,
    envelope         text,
    part             integer     NOT NULL DEFAULT 0,
    has_next_part    boolean     NOT NULL DEFAULT false,
    skipped          boolean     NOT NULL DEFAULT false,
    effect           text,
    entity_type      text,
    entity_id        text,
    event_number     bigint,
    made_by          bigint,
    late             boolean     NOT NULL DEFAULT false,
    PRIMARY KEY (id, webhook_id)
) WITH (autovacuum_vacuum_scale_factor = 0.02);
CREATE INDEX webhook_delivery_key ON outbox.webhook_delivery (webhook_id, key_hash, id) WHERE NOT dead;
CREATE INDEX webhook_delivery_due ON outbox.webhook_delivery (webhook_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL;
CREATE INDEX webhook_delivery_dead ON outbox.webhook_delivery (webhook_id, died_at) WHERE dead;
-- For traces. Pending deliveries are left out, so that sending them costs no more.
CREATE INDEX webhook_delivery_dead_message ON outbox.webhook_delivery (message_id) WHERE dead;
CREATE INDEX webhook_delivery_dead_event ON outbox.webhook_delivery (event_id) WHERE dead AND event_id IS NOT NULL;
CREATE INDEX webhook_delivery_dead_letter ON outbox.webhook_delivery ((coalesce(event_id, message_id)::text), webhook_id) WHERE dead;
CREATE INDEX webhook_delivery_dead_row ON outbox.webhook_delivery (key_hash) WHERE dead AND entity_id IS NOT NULL;
CREATE INDEX webhook_delivery_truncation ON outbox.webhook_delivery (webhook_id, entity_type, id) WHERE effect = 'truncate';
-- The rows of a mirror that may wait for a truncation.
CREATE INDEX webhook_delivery_waiting ON outbox.webhook_delivery (webhook_id, entity_type, id)
    WHERE entity_type IS NOT NULL AND next_attempt_at IS NULL;
CREATE INDEX webhook_delivery_event ON outbox.webhook_delivery (event_number) WHERE event_number IS NOT NULL;
COMMENT ON TABLE outbox.webhook_delivery IS
    'The webhook deliveries that have left outbox.webhook_deferred: they have failed, wait behind others, or are transformed.';
COMMENT ON COLUMN outbox.webhook_delivery.event_number IS
    'The id of its event, from which each request is made. If it is null, the row has all that a request needs.';
COMMENT ON COLUMN outbox.webhook_delivery.body IS 'With event_number, only the result of a transform and a dead letter have one.';
COMMENT ON COLUMN outbox.webhook_delivery.made_by IS 'A hash of the transform that has made the body. After a change, it is made again.';
COMMENT ON COLUMN outbox.webhook_delivery.late IS 'It was resent, so a later event of its key may have arrived.';
COMMENT ON COLUMN outbox.webhook_delivery.next_attempt_at IS 'Null if the delivery is dead, or waits behind another of its key.';
COMMENT ON COLUMN outbox.webhook_delivery.first_failed_at IS 'The start of its retry schedule. Resuming the webhook clears it.';
COMMENT ON COLUMN outbox.webhook_delivery.headers IS
    'Without event_number: the expanded header templates, one per line. The character U+0001 stands for message_id. Lines that '
    'begin with a colon hold the trace context, and the fields for the option "requests".';
COMMENT ON COLUMN outbox.webhook_delivery.awaits_transform IS
    'The transform has not run yet. Its first result will be the body, and each further one gets the next id, which is reserved.';
COMMENT ON COLUMN outbox.webhook_delivery.event_id IS
    'Set only for the second and later results of a transform, whose message_id differs from it.';
COMMENT ON COLUMN outbox.webhook_delivery.died_at IS 'When it became dead. Meaningless unless it is dead.';
COMMENT ON COLUMN outbox.webhook_delivery.last_error IS
    'The error that made it dead. outbox.webhook_attempt keeps only the latest errors of a webhook.';
COMMENT ON COLUMN outbox.webhook_delivery.job_id IS 'The backfill or replay that wrote the event.';
COMMENT ON COLUMN outbox.webhook_delivery.envelope IS
    'Without event_number: what the transform has made the body from. outbox.resend() transforms it again.';
COMMENT ON COLUMN outbox.webhook_delivery.part IS 'Its place among the results of the transform, from 0.';
COMMENT ON COLUMN outbox.webhook_delivery.has_next_part IS 'It was not the last result.';
COMMENT ON COLUMN outbox.webhook_delivery.skipped IS 'outbox.skip_event() has made it dead.';
COMMENT ON COLUMN outbox.webhook_delivery.effect IS
    'Set only for a webhook with the option "mirror", like entity_type and entity_id: none, row, replayed row, truncate or '
    'partial truncate.';

-- The last page of a webhook is updated in place, and the free space keeps the updates HOT.
CREATE TABLE outbox.webhook_deferred (
    webhook_id bigint,
    page       bigint,
    lowest_id  bigint      NOT NULL,
    queued_at  timestamptz NOT NULL DEFAULT now(),
    ids        bigint[]    NOT NULL,
    -- The default serves the pages of an old dump.
    highest_id bigint      NOT NULL DEFAULT 9223372036854775807,
    PRIMARY KEY (webhook_id, page)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02);
COMMENT ON TABLE outbox.webhook_deferred IS
    'The backlog of each webhook, as the IDs of its events in the order in which they will be sent.';
COMMENT ON COLUMN outbox.webhook_deferred.highest_id IS 'No ID of the page is higher.';

CREATE TYPE outbox.kept_event AS (
    id bigint, xid xid8, event_id uuid, event_type text, entity_type text, entity_id text, ordering_key text, payload json,
    workspace_id text, project_id text, initiator_id text, initiator_type text, schema_version text, headers jsonb, created_at timestamptz
);
COMMENT ON TYPE outbox.kept_event IS 'Internal. An event outside the log. Dumps have its text form, so its fields never change.';

-- A row has up to 64 events, because PostgreSQL would not compress one of the usual size on its own.
CREATE TABLE outbox.webhook_overflow (
    lowest_id   bigint              NOT NULL,
    highest_id  bigint              PRIMARY KEY,
    stored_at   timestamptz         NOT NULL,
    webhook_ids bigint[]            NOT NULL,
    ids         bigint[]            NOT NULL,
    events      outbox.kept_event[] NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.02, toast_tuple_target = 1024);
ALTER TABLE outbox.webhook_overflow ALTER ids SET STORAGE MAIN, ALTER events SET STATISTICS 0;
CREATE INDEX webhook_overflow_range ON outbox.webhook_overflow USING gist (int8range(lowest_id, highest_id, '[]'));
DO $$
BEGIN
    IF 'lz4' = ANY (SELECT unnest(enumvals) FROM pg_catalog.pg_settings WHERE name = 'default_toast_compression') THEN
        ALTER TABLE outbox.webhook_overflow ALTER events SET COMPRESSION lz4;
    END IF;
END
$$;
COMMENT ON TABLE outbox.webhook_overflow IS
    'The events that webhooks still need after their slice of the log is truncated. Each is stored once.';
COMMENT ON COLUMN outbox.webhook_overflow.webhook_ids IS 'The webhooks that need the events, as of the last sweep.';
COMMENT ON COLUMN outbox.webhook_overflow.ids IS 'Those of the events. Both arrays ascend by id.';
