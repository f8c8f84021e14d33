
-- Finding one event, those behind a mirror's truncation, or a webhook's resume does not read the whole table.

CREATE INDEX parked_event ON outbox.parked ((event_id::text), relay_id);
CREATE INDEX inbox_parked_event ON outbox.inbox_parked ((coalesce(message_id, '#' || id::text)), inbox_id);
CREATE INDEX webhook_delivery_dead_letter ON outbox.webhook_delivery ((coalesce(event_id, message_id)::text), webhook_id) WHERE dead;
CREATE INDEX webhook_delivery_waiting ON outbox.webhook_delivery (webhook_id, entity_type, id)
    WHERE entity_type IS NOT NULL AND next_attempt_at IS NULL;
CREATE INDEX webhook_change_retry ON outbox.webhook_change (webhook_id) WHERE retry;
