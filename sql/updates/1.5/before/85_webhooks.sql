
-- These come after the change of outbox.relay, because the webhook worker reads that table first in each transaction.
ALTER TABLE outbox.webhook_delivery ADD effect text, ADD entity_type text, ADD entity_id text;
CREATE INDEX webhook_delivery_dead_row ON outbox.webhook_delivery (key_hash) WHERE dead AND entity_id IS NOT NULL;
CREATE INDEX webhook_delivery_truncation ON outbox.webhook_delivery (webhook_id, entity_type, id) WHERE effect = 'truncate';
COMMENT ON COLUMN outbox.webhook_delivery.effect IS
    'Set only for a webhook with the option "mirror", like entity_type and entity_id: none, row, truncate or partial truncate.';

ALTER TABLE outbox.webhook_state ADD replaced bigint NOT NULL DEFAULT 0, ADD delete_routes jsonb;
COMMENT ON COLUMN outbox.webhook_state.delete_routes IS
    'For each pattern of the option "requests", how many DELETEs have got status 404, or null once any has found its resource.';

ALTER TABLE outbox.undelivered DROP CONSTRAINT undelivered_state_check, ADD CHECK (state IN ('discarded', 'dropped', 'replaced'));
