
-- The changes of release 1.4.

CREATE TABLE outbox.lost_trigger (
    target       regclass,
    trigger_name name,
    rule         text,
    comment      text,
    lost_at      timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (target, trigger_name)
);

CREATE INDEX parked_due ON outbox.parked (relay_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL AND state = 'parked';
CREATE INDEX parked_keys ON outbox.parked (relay_id, key_hash, id) WHERE key_hash IS NOT NULL AND (state = 'parked' OR blocking);

-- A row is deleted by the transaction that appends its event to the log.
CREATE TABLE outbox.scheduled_event (
    key                text COLLATE "C" PRIMARY KEY,
    deliver_at         timestamptz NOT NULL,
    number             bigint      NOT NULL,
    first_scheduled_at timestamptz NOT NULL,
    scheduled_by       text        NOT NULL,
    log_id             uuid        NOT NULL,
    event_id           uuid        NOT NULL,
    event_type         text        NOT NULL,
    payload            json        NOT NULL,
    entity_type        text,
    entity_id          text,
    ordering_key       text,
    workspace_id       text,
    project_id         text,
    initiator_id       text,
    initiator_type     text        NOT NULL,
    schema_version     text,
    headers            jsonb
);
CREATE INDEX scheduled_event_due ON outbox.scheduled_event (deliver_at, number);

ALTER TABLE outbox.webhook ADD auth jsonb;

CREATE TABLE outbox.sample (
    kind            text,
    id              bigint,     -- as in outbox.destination_state
    until           timestamptz,
    since           timestamptz NOT NULL,
    delivered       bigint      NOT NULL,
    failed          bigint      NOT NULL,
    backlog         bigint      NOT NULL,
    total_delivered bigint      NOT NULL,
    total_failed    bigint      NOT NULL,
    counted_since   timestamptz,
    PRIMARY KEY (kind, id, until)
);

CREATE EVENT TRIGGER outbox_guard_trigger_names ON ddl_command_end
    WHEN TAG IN ('ALTER TRIGGER')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_trigger_names ENABLE ALWAYS;
