
ALTER TABLE outbox.relay ADD filter_changed_at timestamptz;
ALTER TABLE outbox.webhook ADD filter_changed_at timestamptz;

ALTER TABLE outbox.pull ADD paused_at timestamptz, ADD paused_by text, ADD pause_reason text;

ALTER TABLE outbox.inbox_seen ADD discarded_at timestamptz;
ALTER TABLE outbox.inbox_parked ADD skipped boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox.inbox_parked.skipped IS 'outbox.skip_event() has made it dead.';

ALTER TABLE outbox.webhook_delivery ADD envelope text, ADD part integer NOT NULL DEFAULT 0,
    ADD has_next_part boolean NOT NULL DEFAULT false, ADD skipped boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox.webhook_delivery.envelope IS
    'What the transform has made the body from, once the delivery has had to wait. outbox.resend() transforms it again.';
COMMENT ON COLUMN outbox.webhook_delivery.part IS 'Its place among the results of the transform, from 0. Set with envelope.';
COMMENT ON COLUMN outbox.webhook_delivery.has_next_part IS 'It was not the last result. Set with envelope.';
COMMENT ON COLUMN outbox.webhook_delivery.skipped IS 'outbox.skip_event() has made it dead.';
ALTER TABLE outbox.webhook_state ADD deferred bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN outbox.webhook_state.deferred IS 'The number of IDs in outbox.webhook_deferred. They are not in backlog.';
ALTER TABLE outbox.webhook_change ADD retry_now boolean, ADD skip uuid, ADD reason text;
COMMENT ON COLUMN outbox.webhook_change.retry_now IS 'Makes its deliveries due, without fresh attempts.';
COMMENT ON COLUMN outbox.webhook_change.skip IS 'An event whose pending deliveries become dead, with reason as their error.';

-- The last page of a webhook is updated in place, and the free space keeps the updates HOT.
CREATE TABLE outbox.webhook_deferred (
    webhook_id bigint,
    page       bigint,
    lowest_id  bigint      NOT NULL,
    queued_at  timestamptz NOT NULL DEFAULT now(),
    ids        bigint[]    NOT NULL,
    PRIMARY KEY (webhook_id, page)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02);
COMMENT ON TABLE outbox.webhook_deferred IS
    'The IDs of events that wait in the log for room in the backlog of a webhook, in the order in which they will be queued.';
SELECT pg_catalog.pg_extension_config_dump('outbox.webhook_deferred', '');
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.webhook_deferred
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.webhook_deferred ENABLE REPLICA TRIGGER skip_replicated_row;

CREATE TABLE outbox.undelivered (
    destination_id bigint      NOT NULL,
    lowest_id      bigint      NOT NULL,
    highest_id     bigint      NOT NULL,
    since          timestamptz NOT NULL DEFAULT clock_timestamp(),
    state          text        NOT NULL CHECK (state IN ('discarded', 'dropped')),
    ids            bigint[]    NOT NULL
);
CREATE INDEX undelivered_highest ON outbox.undelivered (highest_id);
-- Without a replica identity, a publication FOR ALL TABLES would make deletes fail.
ALTER TABLE outbox.undelivered REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.undelivered IS
    'The IDs of events that a relay or webhook will never deliver, for traces. A row stays until the log has moved past it.';
COMMENT ON COLUMN outbox.undelivered.destination_id IS 'A relay_id or a webhook_id.';
COMMENT ON COLUMN outbox.undelivered.ids IS 'Empty for events that a version before 1.3 has dropped, without recording which.';
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.undelivered
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.undelivered ENABLE REPLICA TRIGGER skip_replicated_row;

INSERT INTO outbox.undelivered (destination_id, lowest_id, highest_id, since, state, ids)
SELECT webhook_id, webhook_id, newest, coalesce(dropped_at, now()), 'dropped', '{}'
  FROM outbox.webhook_state, (SELECT max(id) FROM outbox.event) AS log (newest)
 WHERE dropped > 0 AND newest IS NOT NULL;
