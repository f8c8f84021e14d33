
-- The tables that pg_dump includes. The log and everything that refers to positions in it are left out, because
-- transaction IDs mean nothing on another server.
--
-- The sequence outbox.relay_id is left out too. pg_dump would read it even with --schema-only, which fails for a role
-- without privileges on it. outbox.create_relay() skips the IDs of restored relays instead.
DO $$
DECLARE
    target regclass;
BEGIN
    FOREACH target IN ARRAY '{outbox.relay, outbox.dropped_default, outbox.parked, outbox.archive,
                              outbox.inbox, outbox.inbox_seen, outbox.inbox_parked,
                              outbox.webhook, outbox.webhook_change, outbox.webhook_state, outbox.webhook_attempt,
                              outbox.webhook_delivery, outbox.schema_history, outbox.pull, outbox.pull_dead,
                              outbox.webhook_deferred, outbox.lost_trigger, outbox.scheduled_event,
                              outbox.vacated_name, outbox.restore_protection, outbox.declared_queue,
                              outbox.trusted_owner}'::regclass[] LOOP
        PERFORM pg_catalog.pg_extension_config_dump(target, '');
    END LOOP;
    -- pg_dump appends the condition to its query. So the table also gets the events that webhooks still have in the log.
    PERFORM pg_catalog.pg_extension_config_dump('outbox.webhook_overflow',
                                                'WHERE true UNION ALL SELECT * FROM outbox.overflow_of(0, 9223372036854775806)');
END
$$;
