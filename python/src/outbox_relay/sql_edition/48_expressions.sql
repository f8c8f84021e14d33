-- Expressions (47_rule_sql.sql): turns one back into SQL, and carries it to the names that its tables and columns have now.

-- A relation whose columns were renamed becomes a subquery with the recorded names.
CREATE OR REPLACE FUNCTION outbox.relation_sql(relation jsonb, only_sql text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT CASE WHEN bool_or(key <> value ->> 'name')
                    THEN format('(SELECT %s FROM %s%s)', array_to_string(
                             array_agg(format('%I AS %I', value ->> 'name', key) ORDER BY value -> 'number')
                             || ARRAY(SELECT quote_ident(jsonb_array_elements_text(relation -> 'others'))), ', '),
                         only_sql, relation ->> 'name')
                    ELSE concat(only_sql, relation ->> 'name') END
          FROM jsonb_each(relation -> 'columns'));

-- "forms" maps each way to name the changed row to a format for its column. Without it, the result is SQL for a rule.
CREATE OR REPLACE FUNCTION outbox.expression_sql(expression jsonb, forms jsonb DEFAULT '{}') RETURNS text LANGUAGE sql STABLE
RETURN (SELECT string_agg(CASE WHEN jsonb_typeof(part) = 'string' THEN part #>> '{}'
                               WHEN jsonb_exists(part, 'row')
                               THEN format(coalesce(forms ->> (part ->> 'row'), (part ->> 'row') || '%s'), outbox.quoted(part ->> 'column'))
                               ELSE outbox.relation_sql(expression -> 'relations' -> (part ->> 'relation'), part ->> 'only')
                                    || (part ->> 'alias') END, '' ORDER BY place)
          FROM jsonb_array_elements(expression -> 'parts') WITH ORDINALITY AS p (part, place));

-- The columns of the changed row that these expressions use. One that was dropped is null.
CREATE OR REPLACE FUNCTION outbox.row_columns_in(expressions jsonb) RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT DISTINCT name #>> '{}' FROM jsonb_path_query(expressions, '$.*.parts[*].column') AS name);

-- The table with this identity, unless it was dropped, or this is a restored database.
CREATE OR REPLACE FUNCTION outbox.table_with(identity text) RETURNS regclass LANGUAGE sql
RETURN (SELECT relation FROM CAST(split_part(identity, '/', 2) AS oid) AS relation
         WHERE outbox.identity_of(relation) = identity AND outbox.name_of(relation) IS NOT NULL);

-- Null if the column was dropped.
CREATE OR REPLACE FUNCTION outbox.column_name(relation regclass, number int) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN has_column_privilege(relation, number::smallint, 'SELECT') IS NOT NULL
            THEN (pg_identify_object_as_address('pg_class'::regclass, relation, number)).object_names[3] END;

-- As in the extension, a table that has taken the name replaces the recorded one, and its columns are known by their names.
-- In a restored database, they are known by their marks, if they have any. A dropped column keeps its number, so that no later
-- column of its name takes its place.
CREATE OR REPLACE FUNCTION outbox.followed_relation(was jsonb, is_copy boolean) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    relation CONSTANT regclass := coalesce(to_regclass(was ->> 'name'), outbox.table_with(was ->> 'identity'));
    identity CONSTANT text := outbox.identity_of(relation);
    has_marks CONSTANT boolean := is_copy AND EXISTS (
        SELECT FROM pg_attribute WHERE attrelid = relation AND outbox.mark_in(attoptions) > 0);
    columns jsonb;
BEGIN
    IF relation IS NULL THEN
        RETURN was;
    END IF;
    SELECT coalesce(jsonb_object_agg(key, value || jsonb_build_object('number', attnum, 'name', outbox.column_name(relation, attnum),
                                                                      'mark', outbox.mark_in(attoptions))), '{}')
      INTO columns FROM jsonb_each(was -> 'columns') LEFT JOIN pg_attribute ON attrelid = relation AND CASE
               WHEN identity = was ->> 'identity' THEN attnum = (value ->> 'number')::int
               WHEN has_marks AND value ->> 'mark' IS NOT NULL
               THEN outbox.mark_in(attoptions) = (value ->> 'mark')::int AND NOT attisdropped
               ELSE attname = (value ->> 'name')::name END;
    RETURN jsonb_set(was, '{others}', to_jsonb(ARRAY(
               SELECT name FROM pg_attribute, outbox.column_name(relation, attnum) AS name
                WHERE attrelid = relation AND attnum > 0 AND NOT columns ? name
                  AND attnum NOT IN (SELECT (value ->> 'number')::int FROM jsonb_each(columns)) ORDER BY attnum)),
           create_if_missing => false)
        || jsonb_build_object('name', outbox.quoted_name_of(relation), 'identity', identity, 'columns', columns);
END $$;

-- A part keeps the name of a dropped column under "lost".
CREATE OR REPLACE FUNCTION outbox.followed_expression(was jsonb, current_names jsonb, is_copy boolean) RETURNS jsonb LANGUAGE sql
RETURN was || jsonb_build_object(
    'parts', (SELECT jsonb_agg(CASE WHEN part ->> 'column' IS NULL THEN part
                                    WHEN jsonb_exists(current_names, part ->> 'column')
                                    THEN part || jsonb_build_object('column', current_names -> (part ->> 'column'))
                                    ELSE part || jsonb_build_object('column', NULL, 'lost', part -> 'column') END ORDER BY place)
                FROM jsonb_array_elements(was -> 'parts') WITH ORDINALITY AS p (part, place)),
    'relations', (SELECT coalesce(jsonb_object_agg(key, outbox.followed_relation(value, is_copy)), '{}')
                    FROM jsonb_each(was -> 'relations')));

-- Each column that these expressions use: its relation, its recorded name and type, and its number, which is null if it is gone.
CREATE OR REPLACE FUNCTION outbox.used_columns(expressions jsonb, target regclass, columns outbox.table_column[])
    RETURNS TABLE (relation regclass, recorded_name text, recorded_type text, number int) LANGUAGE sql STABLE AS $$
    SELECT target, coalesce(part ->> 'column', part ->> 'lost'), part ->> 'type', c.number
      FROM jsonb_path_query(expressions, '$.*.parts[*]') AS part LEFT JOIN unnest(columns) AS c ON name = part ->> 'column'
     WHERE part -> 'column' IS NOT NULL
    UNION
    SELECT to_regclass(r ->> 'name'), key, value ->> 'type', CASE WHEN value -> 'name' <> 'null' THEN (value ->> 'number')::int END
      FROM jsonb_path_query(expressions, '$.*.relations.*') AS r, jsonb_each(r -> 'columns')
$$;

-- A list's table: a name without quotes in the tracked table's schema, or a name as in SQL.
CREATE OR REPLACE FUNCTION outbox.table_named(name text, target regclass) RETURNS regclass LANGUAGE sql STABLE
RETURN to_regclass(CASE WHEN name !~ '[."]' THEN format('%I.%I', (outbox.name_of(target))[1], name)
                        WHEN cardinality(parse_ident(name)) = 1 THEN format('%I.%s', (outbox.name_of(target))[1], name) ELSE name END);

