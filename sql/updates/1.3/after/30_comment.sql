
-- An update does not read the comment from the control file. An administrator's own comment stays.
DO $$
BEGIN
    IF pg_catalog.obj_description((SELECT oid FROM pg_catalog.pg_extension WHERE extname = 'outbox_relay'), 'pg_extension')
       = 'transactional outbox: captures row changes and relays them to RabbitMQ' THEN
        COMMENT ON EXTENSION outbox_relay IS 'transactional outbox: delivers row changes to brokers, webhooks and SQL handlers';
    END IF;
END
$$;
