
-- The privileges that each purpose needs. They are ordinary grants to the role itself, and nothing records the purpose. No
-- purpose uses a predefined role such as pg_monitor, which would also apply to other databases.
CREATE OR REPLACE FUNCTION outbox.purposes(OUT purpose text, OUT privilege text, OUT kind text, OUT name text) RETURNS SETOF record
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT purpose, privilege, CASE privilege WHEN 'EXECUTE' THEN 'ROUTINE' ELSE 'TABLE' END, name
      FROM jsonb_each('{
        "application": {"EXECUTE": ["emit", "schedule", "unschedule"]},
        "migration": {
            "EXECUTE": ["track", "track_schema", "alter_rule", "untrack", "rule_of", "preview", "adopt", "adopted_row",
                        "capture_off", "backfill", "register_schema", "event_schema", "asyncapi"],
            "SELECT": ["rules", "jobs"]},
        "testing": {"EXECUTE": ["flush"], "SELECT": ["event", "scheduled"]},
        "backup": {"EXECUTE": ["events_to_carry", "overflow_to_carry"]},
        "webhooks": {
            "EXECUTE": ["create_webhook", "alter_webhook", "drop_webhook", "ping_webhook", "rotate_webhook_secret", "ascii_json",
                        "pause_destination", "resume_destination", "retry_now", "resend", "discard_dead", "distribute_config"],
            "SELECT": ["webhooks", "webhook_attempts"]},
        "operator": {
            "EXECUTE": ["health", "problems", "problems_with_kind", "destination_status", "history", "metrics", "log_size",
                        "free_disk_space", "kept_by", "stats", "capture_stats", "delay_stats", "inbox_stats", "pull_stats",
                        "queue_stats", "reset_stats", "trace", "trace_event", "trace_entity", "trace_row", "verify", "rule_of",
                        "events", "find_relay", "lane_of", "state_of", "claimed_at", "claim_count", "processed_at", "unsettled",
                        "pause_destination", "resume_destination", "drain_destination", "retry_now", "skip_event", "resend",
                        "discard_dead", "resume_restored", "reclaim", "replay", "backfill", "cancel_job", "reconcile", "unschedule",
                        "create_webhook", "alter_webhook", "ping_webhook", "rotate_webhook_secret", "distribute_config"],
            "SELECT": ["destinations", "webhooks", "jobs", "rules", "slices", "stat_archive", "stat_relay",
                       "event", "outbox", "overflow", "parked", "inbox_parked", "pull_dead", "capture_failure", "scheduled",
                       "dead_letters", "retries", "blocked_keys", "webhook_attempts"],
            "DELETE": ["scheduled"]}}') AS p (purpose, privileges),
           jsonb_each(privileges) AS n (privilege, names), jsonb_array_elements_text(names) AS name
    UNION ALL
    SELECT 'backup', 'SELECT', 'TABLE', relname FROM pg_extension JOIN pg_class AS c ON c.oid = ANY (extconfig)
     WHERE extname = 'outbox_relay'
    $$;
COMMENT ON FUNCTION outbox.purposes IS 'Internal. The privileges of each purpose, for outbox.grant_access() and for updates.';

CREATE OR REPLACE FUNCTION outbox.grant_access(role regrole, VARIADIC purposes text[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    known CONSTANT text[] := ARRAY(SELECT DISTINCT purpose FROM outbox.purposes() AS p ORDER BY 1);
    choices CONSTANT text := format('The purposes are %s.', array_to_string(known, ', '));
    unknown CONSTANT text := (SELECT min(quote_nullable(p)) FROM unnest(purposes) AS p WHERE (p = ANY (known)) IS NOT TRUE);
    item record;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE oid = role) OR coalesce(cardinality(purposes), 0) = 0 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a role and at least one purpose are required', HINT = choices;
    ELSIF unknown IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = format('unknown purpose %s', left(unknown, 100)),
              HINT = choices || ' Pass each as a separate argument.';
    END IF;
    -- Of two concurrent grants on one object, the second would fail with "tuple concurrently updated".
    PERFORM pg_advisory_xact_lock(hashtextextended('outbox.grant_access', 0));
    FOR item IN
        SELECT 'USAGE ON SCHEMA outbox' AS what, has_schema_privilege('outbox', 'USAGE WITH GRANT OPTION') AS is_grantable
        UNION
        SELECT format('%s ON %s %s', privilege, kind, object),
               CASE privilege WHEN 'EXECUTE' THEN has_function_privilege(object::regproc, 'EXECUTE WITH GRANT OPTION')
                              ELSE has_table_privilege(object, privilege || ' WITH GRANT OPTION') END
          FROM outbox.purposes() AS p, format('outbox.%I', name) AS object
         WHERE purpose = ANY (purposes)
         ORDER BY is_grantable, what
    LOOP
        -- GRANT itself only warns if the caller has a privilege, but may not pass it on.
        IF NOT item.is_grantable THEN
            RAISE insufficient_privilege USING MESSAGE = format('permission denied to grant %s', item.what),
                  DETAIL = 'Nothing was granted.', HINT = 'Call outbox.grant_access() as a superuser.';
        END IF;
        EXECUTE format('GRANT %s TO %s', item.what, role);
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.grant_access IS
    'Grants a role what it needs in this database for each purpose: application, migration, testing, webhooks, operator or '
    'backup. The call can be repeated, and revokes nothing. Errors: invalid_parameter_value, insufficient_privilege.';
