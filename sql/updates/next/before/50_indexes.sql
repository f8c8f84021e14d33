
-- Finding one event does not read all parked events or dead letters.

DROP INDEX outbox.parked_dead_event;
CREATE INDEX parked_event ON outbox.parked ((event_id::text), relay_id);
CREATE INDEX inbox_parked_event ON outbox.inbox_parked ((coalesce(message_id, '#' || id::text)), inbox_id);
CREATE INDEX webhook_delivery_dead_letter ON outbox.webhook_delivery ((coalesce(event_id, message_id)::text), webhook_id) WHERE dead;
