
-- The queues that each relay has declared.

CREATE TABLE outbox.declared_queue (
    relay_id    integer,
    queue       text,
    declared_at timestamptz DEFAULT clock_timestamp(),
    watched     text        NOT NULL CHECK (watched IN ('dead letters', 'expiry', 'nothing')),
    PRIMARY KEY (relay_id, queue, declared_at)
);
COMMENT ON TABLE outbox.declared_queue IS
    'What outbox.health() watches for each queue of outbox.declare_queue(). The newest row of a queue counts. Rows are only '
    'added, so that calls in open transactions never wait for each other. Delete those of a queue that no longer exists.';

SELECT pg_catalog.pg_extension_config_dump('outbox.declared_queue', '');
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.declared_queue
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.declared_queue ENABLE REPLICA TRIGGER skip_replicated_row;
