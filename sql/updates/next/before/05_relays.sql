
-- The queues that each relay has declared.

ALTER TABLE outbox.relay ADD declared_queues jsonb NOT NULL DEFAULT '{}';
COMMENT ON COLUMN outbox.relay.declared_queues IS
    'Internal. What outbox.health() watches for each queue of outbox.declare_queue(): its "dead letters", or its "expiry".';
