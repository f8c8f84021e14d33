-- Migrations: carries a rule from the columns that it was written for to those that the table has now.
--
-- Nothing here can refuse a migration, or see its single steps. Whatever it did, writes must go on, and a hidden column must
-- stay hidden. Where that takes a guess, the tracking gets a warning, which writers get until the rule is set again.

IF NOT is_update THEN
    -- All that is known about a tracked table.
    CREATE TYPE outbox.tracking AS (
        function_name  text,
        rule           jsonb,
        table_identity text,
        columns        outbox.table_column[],
        layout         text,        -- see layout_of()
        vacated_names  text[],      -- former names of excluded columns: the next column of such a name is excluded too
        former_names   text[],      -- of the other columns that the rule has named: the next such column gets a warning
        warning        text
    );
END IF;
IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'outbox.tracking'::regclass AND attname = 'table_names') THEN
    ALTER TYPE outbox.tracking
        ADD ATTRIBUTE table_names text[],           -- all that the table is known to have had: a copy may take one of them
        ADD ATTRIBUTE has_immediate_key boolean;
END IF;

IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'outbox.tracking'::regclass AND attname = 'expressions') THEN
    ALTER TYPE outbox.tracking
        ADD ATTRIBUTE vacated_masks jsonb,          -- by former name: the next column of such a name is masked too
        ADD ATTRIBUTE expressions jsonb,            -- by key, such as "enrich.total": see 47_rule_sql.sql
        ADD ATTRIBUTE lists jsonb,                  -- by name, a tracking of the list's table: see 68_dependencies.sql
        ADD ATTRIBUTE reads oid[],                  -- the tables that the reader depends on
        ADD ATTRIBUTE traits_of_reads text,
        ADD ATTRIBUTE fault text;                   -- why no event can be built
END IF;

-- Maps each recorded name to the column's current one. A restore renumbers the columns, so a copy has only marks and names.
CREATE OR REPLACE FUNCTION outbox.current_names(recorded outbox.table_column[], columns outbox.table_column[], is_copy boolean)
    RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT coalesce(jsonb_object_agg(was.name, c.name), '{}')
          FROM unnest(recorded) AS was
          JOIN unnest(columns) AS c ON CASE WHEN NOT is_copy THEN c.number = was.number
                                            WHEN outbox.is_traceable(was, columns) THEN c.mark = was.mark
                                            ELSE c.name = was.name AND c.mark IS NULL END);

-- Renames the columns of a rule, and removes the dropped ones. A key keeps a name that a new column has taken over.
CREATE OR REPLACE FUNCTION outbox.renamed_rule(rule jsonb, current_names jsonb, added text[]) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT rule - '{include, hidden}'::text[]
               || jsonb_object_agg(key, value) FILTER (WHERE value <> 'null' OR key NOT IN ('include', 'hidden'))
          FROM outbox.rule_keys(), outbox.value_of(ARRAY(
                   SELECT coalesce(current_names ->> name, name) FROM unnest(outbox.names_in(rule -> key)) AS name
                    WHERE jsonb_exists(current_names, name)
                       OR key IN ('entity_id', 'ordering_key') AND name = ANY (added)), kind) AS value
         WHERE kind IN ('column', 'columns', 'column list'));

-- A mask follows its column, and also stays with a name that the column has given up.
CREATE OR REPLACE FUNCTION outbox.with_followed_masks(tracking outbox.tracking, was outbox.tracking, current_names jsonb)
    RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    names CONSTANT text[] := outbox.column_names(tracking.columns);
    by_name CONSTANT jsonb := (coalesce(was.vacated_masks, '{}') || coalesce(outbox.masks_of(was.rule), '{}'))
                              - outbox.names_in(was.rule -> 'exclude');     -- those names stay excluded
BEGIN
    tracking.vacated_masks := nullif(by_name - names, '{}');
    tracking.rule := jsonb_set(tracking.rule, '{mask}', (
        SELECT coalesce(jsonb_object_agg(name, way ORDER BY is_own), 'null') FROM (
            SELECT current_names ->> key, value, true FROM jsonb_each(outbox.masks_of(was.rule)) WHERE current_names ? key
            UNION ALL
            SELECT key, value, false FROM jsonb_each(by_name)
             WHERE key = ANY (names) AND outbox.is_published(tracking.rule, key)
               AND key <> ALL (outbox.field_columns(tracking.rule) || outbox.names_in(tracking.rule -> 'include'))
        ) AS masks (name, way, is_own)));
    RETURN tracking;
END $$;

-- A list of columns stays a list, even an empty one, because null would mean all columns.
CREATE OR REPLACE FUNCTION outbox.hiding(rule jsonb, names text[]) RETURNS jsonb LANGUAGE sql STABLE
RETURN CASE WHEN rule -> 'columns' <> 'null' THEN jsonb_set(rule, '{columns}', (rule -> 'columns') - names)
            ELSE jsonb_set(rule, '{exclude}', outbox.value_of(outbox.without(outbox.names_in(rule -> 'exclude'), names) || names,
                                                              'column list')) END;

-- As in the extension, "columns" and "watch" fall back to the key when they lose their last column.
CREATE OR REPLACE FUNCTION outbox.refilled_rule(rule jsonb, old_rule jsonb) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT rule || coalesce(jsonb_object_agg(key, outbox.names_in(rule -> 'entity_id')), '{}')
          FROM unnest('{columns, watch}'::text[]) AS key WHERE rule -> key = 'null' AND old_rule -> key <> 'null');

-- Adds a sentence that ends with these columns, if there are any.
CREATE OR REPLACE FUNCTION outbox.warning_of(tracking outbox.tracking, sentence text, names text[]) RETURNS text LANGUAGE sql STABLE
RETURN nullif(concat_ws(' ', tracking.warning, sentence || ': ' || nullif(array_to_string(names, ', '), '') || '.'), '');

CREATE OR REPLACE FUNCTION outbox.used_names(rule jsonb) RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT DISTINCT unnest(outbox.names_in(rule -> key)) FROM outbox.rule_keys()
              WHERE kind IN ('column', 'columns', 'column list') AND key NOT IN ('exclude', 'include', 'hidden', 'ignore')
              ORDER BY 1);

-- As in the extension, a new column does not take the place of a former one of its name, because it may mean something else.
CREATE OR REPLACE FUNCTION outbox.with_former_names(tracking outbox.tracking, was outbox.tracking) RETURNS outbox.tracking
    LANGUAGE plpgsql AS $$
DECLARE
    unlisted CONSTANT text[] := outbox.without(outbox.names_in(was.rule -> 'columns'), outbox.names_in(tracking.rule -> 'columns'));
    unused CONSTANT text[] := outbox.without(outbox.used_names(was.rule) || was.former_names,
                                             outbox.without(outbox.used_names(tracking.rule), unlisted));
BEGIN
    tracking.former_names := outbox.without(unused, outbox.column_names(tracking.columns));
    tracking.warning := outbox.warning_of(tracking, 'The rule does not use these columns, though it used earlier ones of their names',
                                          outbox.without(unused, tracking.former_names));
    RETURN tracking;
END $$;

-- A part of a key would give different rows one ID. So the table's key replaces it, unless that is hidden.
CREATE OR REPLACE FUNCTION outbox.with_new_key(tracking outbox.tracking, target regclass) RETURNS outbox.tracking
    LANGUAGE plpgsql AS $$
DECLARE
    key text[] := outbox.key_of(target, tracking.columns);
BEGIN
    IF EXISTS (SELECT FROM unnest(key) AS name WHERE NOT outbox.is_readable(tracking.rule, name)) THEN
        key := NULL;
    END IF;
    tracking.rule := jsonb_set(tracking.rule, '{entity_id}', outbox.value_of(key, 'columns'));
    tracking.warning := concat_ws(' ', tracking.warning,
                                  format('A column of "entity_id" is gone, so it is now %s.', tracking.rule -> 'entity_id'));
    RETURN tracking;
END $$;

-- The columns of a key that never had marks, if they still have their names, built-in types and constraint, and no later place.
-- Without them, any new column would leave the copy of such a table without events.
CREATE OR REPLACE FUNCTION outbox.unchanged_key(was outbox.tracking, target regclass, columns outbox.table_column[])
    RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(
    SELECT name FROM unnest(was.columns) AS old JOIN unnest(columns) AS c USING (name)
     WHERE NOT outbox.is_traceable(old, columns) AND jsonb_exists(was.rule -> 'entity_id', name)
       AND name = ANY (outbox.key_of(target, columns))
       AND (old.base_type = c.base_type OR NOT (outbox.is_built_in(old.base_type) OR outbox.is_built_in(c.base_type)))
       AND array_position(outbox.column_names(columns), name) <= array_position(outbox.column_names(was.columns), name));

-- The columns of a copy that could be hidden ones. In a copy that differs from the recorded table, only marks are proof: a
-- column is cleared by its own mark, or because all hidden columns have theirs. A missing mark may have been reset.
--
-- Names are trusted in a copy that does not differ, or no table without marks would survive a restore.
CREATE OR REPLACE FUNCTION outbox.suspect_columns(was outbox.tracking, target regclass, columns outbox.table_column[])
    RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(
    WITH recorded AS (SELECT old.name, c.name AS proven_name, outbox.is_traceable(old, columns)
                        FROM unnest(was.columns) AS old LEFT JOIN unnest(columns) AS c USING (mark))
    SELECT name FROM unnest(columns)
     WHERE (was.layout IS DISTINCT FROM outbox.layout_of(target, columns)
            OR EXISTS (SELECT FROM recorded WHERE is_traceable AND proven_name IS DISTINCT FROM name))
       AND name NOT IN (SELECT proven_name FROM recorded WHERE proven_name IS NOT NULL)
       AND EXISTS (SELECT FROM recorded WHERE proven_name IS NULL AND NOT outbox.is_readable(was.rule, name)
                                           -- A list hides new columns too.
                                           OR NOT is_traceable AND jsonb_exists(was.rule -> 'columns', name))
       AND name <> ALL (outbox.unchanged_key(was, target, columns)));

CREATE OR REPLACE FUNCTION outbox.without_suspects(tracking outbox.tracking, was outbox.tracking, suspects text[])
    RETURNS outbox.tracking LANGUAGE plpgsql AS $$
BEGIN
    tracking.rule := outbox.hiding(tracking.rule, suspects);
    tracking.warning := outbox.warning_of(tracking, 'The restored table lacks these columns of its rule', ARRAY(
        SELECT name FROM unnest(was.columns) AS c
         WHERE name = ANY (tracking.former_names) AND NOT outbox.is_traceable(c, tracking.columns)));
    tracking.warning := outbox.warning_of(tracking, 'These columns of the restored table could be hidden ones, and are left out',
                                          ARRAY(SELECT name FROM unnest(suspects) AS name
                                                 WHERE outbox.is_published(was.rule, name)));
    RETURN tracking;
END $$;

CREATE OR REPLACE FUNCTION outbox.with_table_facts(tracking outbox.tracking, target regclass) RETURNS outbox.tracking
    LANGUAGE plpgsql AS $$
DECLARE
    table_name CONSTANT text := format('%I.%I', VARIADIC outbox.name_of(target));
BEGIN
    tracking.table_names := array_remove(coalesce(tracking.table_names, '{}'), table_name) || table_name;
    tracking.has_immediate_key := outbox.is_immediate_key(
        target, ARRAY(SELECT number FROM unnest(tracking.columns) WHERE jsonb_exists(tracking.rule -> 'entity_id', name)));
    -- Two rows can have a deferrable key for a moment, and the delete event of one would remove the other from a copy.
    IF tracking.rule ? 'lists' OR NOT tracking.has_immediate_key AND NOT tracking.rule ? 'coalesce' THEN
        tracking.rule := tracking.rule || '{"coalesce": true}';
    END IF;
    RETURN tracking;
END $$;

CREATE OR REPLACE FUNCTION outbox.follow_migrations(was outbox.tracking, target regclass) RETURNS outbox.tracking
    LANGUAGE plpgsql STRICT AS $$
DECLARE
    tracking outbox.tracking := was;
    columns CONSTANT outbox.table_column[] := outbox.columns_of(target);
    names CONSTANT text[] := outbox.column_names(columns);
    is_copy CONSTANT boolean := was.table_identity <> outbox.identity_of(target);
    -- A suspect is neither a known nor a new column, so that no key of the rule, such as "workspace_id", can publish it.
    suspects CONSTANT text[] := CASE WHEN is_copy THEN outbox.suspect_columns(was, target, columns) ELSE '{}' END;
    cleared CONSTANT outbox.table_column[] := ARRAY(SELECT c FROM unnest(columns) AS c WHERE name <> ALL (suspects));
    current_names CONSTANT jsonb := outbox.current_names(was.columns, cleared, is_copy);
    added CONSTANT text[] := outbox.without(names, suspects || ARRAY(SELECT value FROM jsonb_each_text(current_names)));
    renamed CONSTANT text[] := ARRAY(SELECT value FROM jsonb_each_text(current_names) WHERE key <> value);
    hidden_names CONSTANT text[] := outbox.names_in(was.rule -> 'exclude') || outbox.names_in(was.rule -> 'hidden') || was.vacated_names;
BEGIN
    tracking.table_identity := outbox.identity_of(target);
    tracking.columns := columns;
    tracking.layout := outbox.layout_of(target, columns);
    tracking.vacated_names := outbox.without(hidden_names, names);
    tracking.rule := outbox.refilled_rule(outbox.renamed_rule(was.rule, current_names, added), was.rule);
    tracking := outbox.with_former_names(outbox.with_followed_masks(tracking, was, current_names), was);
    IF tracking.rule -> 'columns' = 'null' THEN
        tracking.rule := outbox.hiding(tracking.rule, ARRAY(
            SELECT name FROM unnest(names) AS name
             WHERE name = ANY (hidden_names) AND outbox.is_readable(tracking.rule, name)
               AND jsonb_exists(tracking.rule -> 'include', name) IS NOT TRUE));
        tracking.rule := outbox.with_hidden_secrets(tracking.rule, target, columns, added || renamed);
    END IF;
    IF is_copy THEN
        tracking := outbox.without_suspects(tracking, was, suspects);
    END IF;
    IF cardinality(outbox.names_in(tracking.rule -> 'entity_id')) < cardinality(outbox.names_in(was.rule -> 'entity_id')) THEN
        tracking := outbox.with_new_key(tracking, target);
    END IF;
    IF cardinality(outbox.names_in(tracking.rule -> 'ordering_key')) < cardinality(outbox.names_in(was.rule -> 'ordering_key')) THEN
        tracking.warning := concat_ws(' ', tracking.warning, 'A column of "ordering_key" is gone.');
    END IF;
    RETURN outbox.with_followed_dependencies(outbox.with_table_facts(tracking, target), target, current_names, is_copy);
END $$;

