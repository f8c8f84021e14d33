
CREATE FUNCTION outbox.alter_rule(target regclass, changes jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_rule';
COMMENT ON FUNCTION outbox.alter_rule(regclass, jsonb) IS
    'Changes the given keys of a table''s rule, keeps the others, and returns the new rule. verbs, mask and enrich are merged by member. Errors: undefined_object if the table is not tracked, and those of outbox.track().';
REVOKE ALL ON FUNCTION outbox.alter_rule(regclass, jsonb) FROM PUBLIC;

-- Rules must also follow migrations that run with session_replication_role = replica.
DO $$
DECLARE
    guard name;
BEGIN
    FOR guard IN SELECT evtname FROM pg_event_trigger WHERE evtfoid = 'outbox.guard_rules()'::regprocedure AND evtenabled = 'O' LOOP
        EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', guard);
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.guard_rules() IS
    'Event trigger function: updates rules when columns are renamed or dropped, and raises dependent_objects_still_exist for DDL that would break a rule.';
COMMENT ON EVENT TRIGGER outbox_guard_rules IS 'Updates rules when columns are renamed, and refuses changes that would break a rule.';
COMMENT ON EVENT TRIGGER outbox_guard_drops IS 'Removes dropped columns from rules, refuses drops that would break a rule, and deletes the capture failures of dropped tables.';
