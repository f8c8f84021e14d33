
-- Tracking all tables of a schema.

CREATE OR REPLACE FUNCTION outbox.track_schema(schema regnamespace, rule jsonb DEFAULT '{}')
    RETURNS TABLE (target regclass, tracked boolean, reason text)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    -- Column names are compared in lowercase and without these characters.
    ignored CONSTANT text := '_ "';
    entries jsonb;
    unknown text;
    misfit text;
BEGIN
    IF schema IS NULL OR jsonb_typeof(rule) IS DISTINCT FROM 'object' OR rule ?| '{entity, prefix}' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.track_schema() needs a schema and a rule without "entity" or "prefix"',
              HINT = 'Each table''s events are named after the table.';
    END IF;
    IF (SELECT count(*) > 10000 OR sum(octet_length(value::text)) > 8388608
          FROM (SELECT jsonb_path_query(rule, 'strict $.** ? (@.type() != "object" && @.type() != "array")') LIMIT 10001) AS scalars (value)) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the rule has more than 10000 values or 8 MB', HINT = 'Track the tables one by one.';
    END IF;
    -- The entries of these keys apply only to the tables that have their column.
    SELECT jsonb_agg(jsonb_build_object('key', key, 'letters', letters, 'way', way)),
           min(name) FILTER (WHERE letters NOT IN (SELECT translate(lower(attname), ignored, '') FROM pg_attribute JOIN pg_class AS c ON c.oid = attrelid
                                                    WHERE relnamespace = schema))
      INTO entries, unknown
      FROM (SELECT key, name, NULL FROM unnest('{exclude, include, ignore}'::text[]) AS key,
                   jsonb_path_query(rule -> key, '$[*]') AS item, string_to_table(item #>> '{}', ',') AS name
            UNION ALL
            SELECT 'mask', * FROM jsonb_each(CASE jsonb_typeof(rule -> 'mask') WHEN 'object' THEN rule -> 'mask' END)) AS e (key, name, way),
           translate(lower(name COLLATE "C"), ignored, '') AS letters;
    IF unknown IS NOT NULL THEN
        RAISE undefined_column USING MESSAGE = format('no table in schema %s has a column "%s"', schema, unknown), HINT = 'Check the spelling.';
    END IF;
    FOR target, reason IN
        SELECT c.oid,
               CASE WHEN relispartition THEN 'a partition uses the rule of its parent'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture'::regproc AND tgtype & 1 = 1)
                    THEN 'already tracked'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture'::regproc)
                    THEN 'its row trigger is missing: see outbox.alter_rule()'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.adopted_row'::regproc) THEN 'already adopted'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture_list'::regproc) THEN 'already in a list'
                    WHEN relname ~* 'outbox' THEN 'looks like an outbox table: see outbox.adopt()'
                    WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')) THEN 'belongs to an extension'
                    WHEN relname ~ '^(django_|auth_(user|group|permission)|authtoken_|celery_|alembic_version$|ar_internal_metadata$|flyway_schema_history$|(schema|_prisma|knex)_migrations)'
                    THEN 'belongs to a framework' END
          FROM pg_class AS c WHERE relnamespace = schema AND relkind IN ('r', 'p', 'f')
         ORDER BY relkind = 'r' AND relhassubclass, relname -- a parent would warn of children that are not tracked yet
    LOOP
        BEGIN
            PERFORM outbox.track(target, context || rule || own)
               FROM LATERAL (SELECT coalesce(jsonb_object_agg(key, value), '{}')
                               FROM (SELECT key, CASE key WHEN 'mask' THEN jsonb_object_agg(attname, way) FILTER (WHERE attname IS NOT NULL)
                                                          ELSE jsonb_agg(DISTINCT attname) FILTER (WHERE attname IS NOT NULL) END
                                       FROM jsonb_to_recordset(entries) AS e (key text, letters text, way jsonb)
                                       LEFT JOIN pg_attribute ON attrelid = target AND translate(lower(attname), ignored, '') = letters
                                      GROUP BY key) AS keys (key, value)) AS o (own),
                    LATERAL (SELECT coalesce(jsonb_object_agg(key, attname ORDER BY attname = key), '{}')
                               FROM unnest('{workspace_id, project_id, initiator_id}'::text[]) AS key
                               JOIN pg_attribute ON attrelid = target AND translate(lower(attname), ignored, '') = translate(key, ignored, '')
                              WHERE (own -> 'mask' ? attname) IS NOT TRUE AND attgenerated <> 'v') AS c (context)
              WHERE reason IS NULL;
        EXCEPTION
            WHEN syntax_error_or_access_rule_violation THEN
                reason := SQLERRM;
            WHEN invalid_parameter_value THEN
                -- An error that names no table is about the rule itself.
                GET STACKED DIAGNOSTICS misfit = TABLE_NAME;
                IF misfit = '' THEN
                    RAISE;
                END IF;
                reason := SQLERRM;
        END;
        tracked := reason IS NULL;
        RETURN NEXT;
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.track_schema IS
    'Tracks every suitable table of a schema. Returns a row per table, with the reason if it was skipped.';
