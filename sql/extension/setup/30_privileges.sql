
-- The privileges that an object starts with. An update leaves the objects that it finds alone, because administrators may have
-- changed their privileges.
DO $$
DECLARE
    old_objects CONSTANT text[] := coalesce(nullif(current_setting('outbox_relay_update.old_objects', true), ''), '{}');
    for_public CONSTANT name[] := ARRAY[
        -- A new partition gets its copy of a trigger only if its owner may execute the function. The library does not accept
        -- this grant for CREATE TRIGGER.
        'capture', 'capture_list',
        -- Any role that may read the views of rules, destinations and jobs calls these, or may pass a purpose on.
        'is_hypertable', 'note_other_nodes', 'purposes',
        -- They check the relay's option "consumer" themselves.
        'receive', 'ack_events'];
    monitor_calls CONSTANT name[] := '{
        capture_stats, claim_count, claimed_at, delay_stats, destination_status, drain_destination, events, find_relay,
        free_disk_space, health, history, inbox_stats, kept_by, lane_of, log_size, metrics, problems, problems_with_kind,
        processed_at, pull_stats, queue_stats, rule_of, state_of, stats, trace, unsettled, verify}';
    monitor_reads CONSTANT name[] := '{destinations, jobs, rules, slices, stat_archive, stat_relay, webhooks}';
    object record;
BEGIN
    FOR object IN
        SELECT kind, member.name, identity
          FROM (SELECT 'ROUTINE', proname, tableoid, oid FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
                UNION ALL
                SELECT 'TABLE', relname, tableoid, oid FROM pg_class
                 WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p', 'v')) AS member (kind, name, classid, objid)
          JOIN pg_depend USING (classid, objid), pg_identify_object(classid, objid, 0)
         WHERE deptype = 'e' AND identity <> ALL (old_objects)
    LOOP
        EXECUTE format('REVOKE ALL ON %s %s FROM PUBLIC', object.kind, object.identity);
        IF object.kind = 'ROUTINE' AND object.name = ANY (for_public) THEN
            EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', object.identity);
        ELSIF object.kind = 'ROUTINE' AND object.name = ANY (monitor_calls) THEN
            EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO pg_monitor', object.identity);
        ELSIF object.kind = 'TABLE' AND object.name = ANY (monitor_reads) THEN
            EXECUTE format('GRANT SELECT ON %s TO pg_monitor', object.identity);
        ELSIF object.identity = 'outbox.scheduled' THEN
            GRANT SELECT (deliver_at) ON outbox.scheduled TO pg_monitor;
        ELSIF object.name IN ('events_to_carry', 'overflow_to_carry') THEN
            EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO pg_read_all_data', object.identity);
        END IF;
    END LOOP;
END
$$;
