
-- The default gives deliveries that are already dead, or come from an older dump, their whole dead_retention.
ALTER TABLE outbox.webhook_delivery ADD died_at timestamptz NOT NULL DEFAULT now(), ADD last_error text;
COMMENT ON COLUMN outbox.webhook_delivery.died_at IS 'When it became dead. Meaningless unless it is dead.';
COMMENT ON COLUMN outbox.webhook_delivery.last_error IS 'The error that made it dead. outbox.webhook_attempt keeps only the latest errors of a webhook.';

DROP INDEX outbox.webhook_delivery_dead;
CREATE INDEX webhook_delivery_dead ON outbox.webhook_delivery (webhook_id, died_at) WHERE dead;

-- For traces. Pending deliveries are left out, so that sending them costs no more.
CREATE INDEX webhook_delivery_dead_message ON outbox.webhook_delivery (message_id) WHERE dead;
CREATE INDEX webhook_delivery_dead_event ON outbox.webhook_delivery (event_id) WHERE dead AND event_id IS NOT NULL;
