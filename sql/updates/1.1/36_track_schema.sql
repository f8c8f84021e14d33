
CREATE FUNCTION outbox.track_schema(schema regnamespace, rule jsonb DEFAULT '{}')
    RETURNS TABLE (target regclass, tracked boolean, reason text)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    -- The entries of these keys apply only to the tables that have their column.
    entries CONSTANT jsonb := (
        SELECT jsonb_agg(jsonb_build_object('key', key, 'name', name, 'way', way, 'tables', ARRAY(
                   SELECT attrelid FROM pg_attribute JOIN pg_class AS c ON c.oid = attrelid
                    WHERE relnamespace = schema AND lower(attname) = lower(btrim(name, ' "')))))
          FROM (SELECT key, name, NULL FROM unnest('{exclude, ignore}'::text[]) AS key,
                       jsonb_path_query(rule -> key, '$[*]') AS item, string_to_table(item #>> '{}', ',') AS name
                UNION ALL
                SELECT 'mask', * FROM jsonb_each(CASE jsonb_typeof(rule -> 'mask') WHEN 'object' THEN rule -> 'mask' END)) AS e (key, name, way));
    unknown CONSTANT text := jsonb_path_query_first(entries, '$[*] ? (@.tables.size() == 0).name');
BEGIN
    IF schema IS NULL OR jsonb_typeof(rule) IS DISTINCT FROM 'object' OR rule ?| '{entity, prefix}' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.track_schema() needs a schema and a rule without "entity" or "prefix"',
              HINT = 'Each table''s events are named after the table.';
    END IF;
    IF unknown IS NOT NULL THEN
        RAISE undefined_column USING MESSAGE = format('no table in schema %s has a column %s', schema, unknown), HINT = 'Check the spelling.';
    END IF;
    FOR target, reason IN
        SELECT c.oid,
               CASE WHEN relispartition THEN 'a partition uses the rule of its parent'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture'::regproc) THEN 'already tracked'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.adopted_row'::regproc) THEN 'already adopted'
                    WHEN relname ~ 'outbox' THEN 'looks like an outbox table: see outbox.adopt()'
                    WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')) THEN 'belongs to an extension'
                    WHEN relname ~ '^(django_|auth_(user|group|permission)|authtoken_|celery_|alembic_version$|ar_internal_metadata$|flyway_schema_history$|(schema|_prisma|knex)_migrations)'
                    THEN 'belongs to a framework' END
          FROM pg_class AS c WHERE relnamespace = schema AND relkind IN ('r', 'p', 'f') ORDER BY relname
    LOOP
        BEGIN
            PERFORM outbox.track(target, rule || (
                SELECT coalesce(jsonb_object_agg(key, value), '{}')
                  FROM (SELECT key, CASE key WHEN 'mask' THEN jsonb_object_agg(name, way) FILTER (WHERE target = ANY (tables))
                                             ELSE jsonb_agg(name) FILTER (WHERE target = ANY (tables)) END
                          FROM jsonb_to_recordset(entries) AS e (key text, name text, way jsonb, tables oid[]) GROUP BY key) AS own (key, value)))
              WHERE reason IS NULL;
        EXCEPTION WHEN syntax_error_or_access_rule_violation THEN
            reason := SQLERRM;
        END;
        tracked := reason IS NULL;
        RETURN NEXT;
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.track_schema IS 'Tracks every suitable table of a schema. Returns a row per table, with the reason if it was skipped.';
REVOKE ALL ON FUNCTION outbox.track_schema FROM PUBLIC;
