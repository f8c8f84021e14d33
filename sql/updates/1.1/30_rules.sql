
CREATE FUNCTION outbox.alter_rule(target regclass, changes jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_rule';
COMMENT ON FUNCTION outbox.alter_rule(regclass, jsonb) IS
    'Changes the given keys of a table''s rule, keeps the others, and returns the new rule. verbs, mask and enrich are merged by member. Errors: undefined_object if the table is not tracked, and those of outbox.track().';
REVOKE ALL ON FUNCTION outbox.alter_rule(regclass, jsonb) FROM PUBLIC;
