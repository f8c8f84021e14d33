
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
COMMENT ON TABLE outbox.scheduled_event IS 'Internal. The events that wait for their time. See the view outbox.scheduled.';
COMMENT ON COLUMN outbox.scheduled_event.number IS 'From the clock of event IDs. It orders the events of one time by their calls.';
COMMENT ON COLUMN outbox.scheduled_event.log_id IS 'If it differs from outbox.installation, the event was restored or copied.';
