-- The commands that give the extension what the SQL edition knows of a table (docs/how-to/managed.md).
--
-- The extension learns the former name of an excluded column as it does in a migration, by seeing such a column dropped.
CREATE OR REPLACE FUNCTION outbox.switch_sql(target regclass) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.tracking_of(target);
    vacated CONSTANT text[] := CASE WHEN t.rule -> 'columns' = 'null'
                                    THEN t.vacated_names || ARRAY(SELECT jsonb_object_keys(t.vacated_masks)) ELSE '{}' END;
    alter_table CONSTANT text := format('ALTER TABLE %s', target);
BEGIN
    IF t IS NULL THEN
        PERFORM outbox.report_lost_rule(target);
    END IF;
    RETURN concat(
        (SELECT string_agg(format('%s ADD COLUMN %I boolean;', alter_table, name), '') FROM unnest(vacated) AS name),
        format('SELECT outbox.track(%L, %L);', target, outbox.hiding(t.rule, vacated)),
        (SELECT string_agg(format('%s DROP COLUMN %I;', alter_table, name), '') FROM unnest(vacated) AS name),
        (SELECT string_agg(format('%s %s TRIGGER %I;', alter_table, command, tgname), '')
           FROM pg_trigger JOIN (VALUES ('A', 'ENABLE ALWAYS'), ('R', 'ENABLE REPLICA'), ('D', 'DISABLE')) AS m(mode, command)
             ON tgenabled::text = mode
          WHERE tgrelid = target AND tgfoid = outbox.function_of(target)
            AND (tgname = '!outbox_capture' OR t.rule #> '{verbs,truncate}' <> 'null')));
END $$;

