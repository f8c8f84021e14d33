-- outbox.grant_access(), with the extension's purposes (sql/extension/90_grants.sql), so that one setup script serves both.
CREATE OR REPLACE FUNCTION outbox.grant_access(role regrole, VARIADIC purposes text[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    needs CONSTANT jsonb := '{
        "application": ["EXECUTE ON FUNCTION outbox.emit, outbox.schedule, outbox.unschedule", "SELECT ON outbox.lastval"],
        "testing": ["EXECUTE ON FUNCTION outbox.flush", "SELECT ON outbox.event"],
        "backup": ["SELECT ON outbox.sql_edition_event, outbox.sql_edition_kept, outbox.sql_edition_backfill",
                   "SELECT ON outbox.sql_edition_stage, outbox.sql_edition_chain, outbox.sql_edition_lock, outbox.sql_edition_salt",
                   "SELECT ON outbox.sql_edition_lease, outbox.sql_edition_destination, outbox.sql_edition_event_id_seq, outbox.lastval",
                   "SELECT ON outbox.sql_edition_batch, outbox.sql_edition_floor, outbox.sql_edition_owed"],
        "pull": ["SELECT, DELETE ON outbox.sql_edition_event", "SELECT ON outbox.sql_edition_event_id_seq",
                 "SELECT ON outbox.sql_edition_kept, outbox.sql_edition_floor, outbox.sql_edition_owed",
                 "EXECUTE ON FUNCTION outbox.claim_lease, outbox.release_lease, outbox.open_pull, outbox.pull_events",
                 "EXECUTE ON FUNCTION outbox.save_positions, outbox.release_events, outbox.capture_problems"],
        "operator": ["EXECUTE ON FUNCTION outbox.health, outbox.problems, outbox.metrics, outbox.rule_of",
                     "SELECT ON outbox.rules, outbox.event, outbox.sql_edition_kept, outbox.sql_edition_event_id_seq"],
        "migration": [], "webhooks": []}';
    privilege text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE oid = role)
       OR (purposes <> '{}' AND purposes <@ ARRAY(SELECT jsonb_object_keys(needs))) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a role and one or more known purposes are required',
            HINT = (SELECT format('The purposes are %s.', string_agg(key, ', ' ORDER BY key)) FROM jsonb_each(needs));
    ELSIF NOT pg_has_role(outbox.installer(), 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied to grant access',
            HINT = format('Call outbox.grant_access() as role %s.', outbox.installer());
    ELSIF 'migration' = ANY (purposes) AND NOT pg_has_role(role, outbox.installer(), 'USAGE') THEN
        PERFORM outbox.refuse('the purpose "migration"', format('Run migrations as a member of role %s.', outbox.installer()));
    END IF;
    PERFORM outbox.refuse('the purpose "webhooks"', 'Grant it on the second server, which delivers the events.')
      WHERE 'webhooks' = ANY (purposes);
    PERFORM pg_advisory_xact_lock(hashtextextended('outbox_relay SQL edition', 0));     -- concurrent grants would fail
    FOR privilege IN SELECT 'USAGE ON SCHEMA outbox' UNION SELECT jsonb_array_elements_text(needs -> unnest(purposes)) LOOP
        EXECUTE format('GRANT %s TO %s', privilege, role);
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox.grant_access IS
    'Grants a role what it needs for each purpose: application, testing, operator, pull or backup.';

