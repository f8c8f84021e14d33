
-- The new tables are dumped, and ignore rows from logical replication.
DO $$
DECLARE
    target regclass;
BEGIN
    FOREACH target IN ARRAY '{outbox.inbox, outbox.inbox_seen, outbox.inbox_parked, outbox.webhook, outbox.webhook_change,
                              outbox.webhook_state, outbox.webhook_attempt, outbox.webhook_delivery, outbox.schema_history}'::regclass[] LOOP
        PERFORM pg_extension_config_dump(target, '');
        EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', target);
        EXECUTE format('CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON %s'
                       ' FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row(%L)', target, 'carried by dumps');
        EXECUTE format('ALTER TABLE %s ENABLE REPLICA TRIGGER skip_replicated_row', target);
    END LOOP;
END
$$;
