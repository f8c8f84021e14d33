
-- The tables that pg_dump includes. The log and the positions in it are left out, because transaction IDs mean nothing
-- on another server. Its undelivered events are dumped as further rows of outbox.carried_event instead: pg_dump appends a
-- table's condition to its SELECT.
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
                              outbox.trusted_owner, outbox.capture_failure, outbox.emitted, outbox.pull_source}'::regclass[] LOOP
        PERFORM pg_catalog.pg_extension_config_dump(target, '');
    END LOOP;
    PERFORM pg_catalog.pg_extension_config_dump('outbox.carried_event', 'WHERE true UNION ALL SELECT * FROM outbox.events_to_carry()');
    PERFORM pg_catalog.pg_extension_config_dump('outbox.webhook_overflow', 'WHERE true UNION ALL SELECT * FROM outbox.overflow_to_carry()');
END
$$;
