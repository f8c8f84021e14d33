-- SQL in rules: records a "condition", "variant" or "enrich", and lets it follow migrations.
--
-- A function or a view would block ALTER COLUMN TYPE, and vanish with DROP ... CASCADE. So PostgreSQL parses the SQL only in a
-- function that is rolled back. What stays is an "expression", a JSON object with these members:
--
--   parts       The SQL, with qualified names. Each part is a text, a column of the changed row, or a relation.
--   relations   By recorded name, the tables and views that it reads, with the current names of their columns.
--   reads       Whether its result can depend on other rows.
--   calls       If it calls a function that is not built in, its search path and the names of all that it calls.
--
-- The changed row can be used only by its columns. Nothing could keep a renamed secret out of to_jsonb($1) - 'card'.

CREATE OR REPLACE FUNCTION outbox.installer() RETURNS regrole LANGUAGE sql STABLE
RETURN (SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'outbox');

-- Always quoted, because PL/pgSQL reserves words that quote_ident() does not know.
CREATE OR REPLACE FUNCTION outbox.quoted(name text) RETURNS text LANGUAGE sql IMMUTABLE RETURN '"' || replace(name, '"', '""') || '"';

-- The SQL of a rule, by its path in the rule.
CREATE OR REPLACE FUNCTION outbox.sql_of(rule jsonb) RETURNS TABLE (path text[], sql text) LANGUAGE sql IMMUTABLE AS $$
    SELECT ARRAY[key], rule ->> key FROM unnest('{condition, variant}'::text[]) AS key WHERE rule -> key <> 'null'
    UNION ALL
    SELECT ARRAY['enrich', key], value FROM jsonb_each_text(nullif(rule -> 'enrich', 'null'))
$$;

-- The objects whose code can run when these are used, and what keeps the installer from using each, if anything.
-- Planning a query runs the functions in a table's indexes and constraints, which its owner can add at any moment.
CREATE OR REPLACE FUNCTION outbox.reached_objects(classes regclass[], objects oid[])
    RETURNS TABLE (class regclass, object oid, obstacle text)
    LANGUAGE plpgsql STABLE SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY WITH RECURSIVE reached (class, object) AS (
        SELECT * FROM unnest(classes, objects)
        UNION
        SELECT next.* FROM reached, LATERAL (
            SELECT refclassid::regclass, refobjid FROM pg_depend
             WHERE classid = class AND objid = object AND class <> 'pg_class'::regclass AND NOT outbox.is_built_in(object)
            UNION ALL SELECT 'pg_rewrite', oid FROM pg_rewrite WHERE class = 'pg_class'::regclass AND ev_class = object AND ev_type = '1'
            UNION ALL SELECT 'pg_class', inhrelid FROM pg_inherits WHERE class = 'pg_class'::regclass AND inhparent = object
            UNION ALL SELECT 'pg_type', atttypid FROM pg_type AS y JOIN pg_attribute ON attrelid = typrelid AND attnum > 0
                       WHERE class = 'pg_type'::regclass AND y.oid = object) AS next)
    SELECT class, object, pg_describe_object(class, object, 0) || CASE
               WHEN NOT pg_has_role(coalesce(relowner, proowner, typowner), installer.oid, 'MEMBER') THEN ' belongs to another role'
               WHEN relpersistence = 't' THEN ' is temporary'
               WHEN relrowsecurity AND NOT (rolsuper OR rolbypassrls)
                    AND (relforcerowsecurity OR NOT pg_has_role(installer.oid, relowner, 'USAGE')) THEN ' has row security'
               WHEN c.oid = ANY (objects) AND NOT (has_table_privilege(installer.oid, c.oid, 'SELECT')
                                                   AND has_schema_privilege(installer.oid, relnamespace, 'USAGE'))
               THEN ' is not readable for role ' || rolname END
      FROM reached JOIN pg_roles AS installer ON installer.oid = outbox.installer()
      LEFT JOIN LATERAL (SELECT * FROM pg_class WHERE class = 'pg_class'::regclass AND oid = object OFFSET 0) AS c ON true
      LEFT JOIN LATERAL (SELECT proowner FROM pg_proc WHERE class = 'pg_proc'::regclass AND oid = object OFFSET 0) AS p ON true
      LEFT JOIN LATERAL (SELECT typowner FROM pg_type WHERE class = 'pg_type'::regclass AND oid = object OFFSET 0) AS y ON true;
END $$;

CREATE OR REPLACE FUNCTION outbox.obstacle_in(class regclass, objects oid[]) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT min(obstacle) FROM outbox.reached_objects(array_fill(class, ARRAY[cardinality(objects)]), objects));

-- Names are looked up as in the extension: in the table's schema, and in those of its columns' types.
CREATE OR REPLACE FUNCTION outbox.search_path_of(target regclass) RETURNS text LANGUAGE sql
RETURN concat_ws(', ', quote_ident((outbox.name_of(target))[1]), (
    SELECT string_agg(DISTINCT typnamespace::regnamespace::text, ', ') FROM unnest(outbox.columns_of(target))
      JOIN pg_type AS y ON y.oid = base_type WHERE typtype = 'b' AND NOT outbox.is_built_in(base_type)), 'pg_temp');

-- PostgreSQL picks a function or an operator by its name at each call. Any role that may create one could add a better match.
CREATE OR REPLACE FUNCTION outbox.rival_of(calls jsonb) RETURNS text LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    names CONSTANT name[] := calls ->> 'names';
    schemas CONSTANT name[] := calls ->> 'schemas';
BEGIN
    RETURN (SELECT pg_describe_object(class, object, 0) || ' belongs to another role' FROM (
                SELECT tableoid, oid, proowner, pronamespace FROM pg_proc WHERE proname = ANY (names)
                UNION ALL SELECT tableoid, oid, oprowner, oprnamespace FROM pg_operator WHERE oprname = ANY (names)
                OFFSET 0) AS named (class, object, owner, schema)
             WHERE CASE WHEN NOT outbox.is_built_in(object) THEN NOT pg_has_role(owner, (SELECT outbox.installer()::oid), 'MEMBER')
                                                                 AND (SELECT nspname FROM pg_namespace WHERE oid = schema) = ANY (schemas) END
             LIMIT 1);
END $$;

-- A user's function may rely on the search path, and so does IS DISTINCT FROM on a type such as citext. Generated code must not
-- run under that path, where other roles may create functions. So such SQL runs by itself, and is planned for each call.
-- "query" has one column, "value", and the inputs $1 and $2.
CREATE OR REPLACE FUNCTION outbox.evaluate(calls jsonb, query text, type anyelement, new_inputs text[], old_inputs text[])
    RETURNS anyelement LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rival CONSTANT text := outbox.rival_of(calls);
    result record;
BEGIN
    IF rival IS NOT NULL THEN
        RAISE insufficient_privilege USING MESSAGE = 'the SQL of a rule cannot run, because ' || rival,
            HINT = format('The rule could call it as role %s. Drop or rename it, or give it to that role.', outbox.installer());
    END IF;
    PERFORM set_config('search_path', coalesce(calls ->> 'path', 'pg_catalog, pg_temp'), true);
    EXECUTE query INTO result USING new_inputs, old_inputs;
    RETURN result.value;
END $$;

-- The member "calls" of an expression with this parse tree.
CREATE OR REPLACE FUNCTION outbox.calls_in(tree text, path text) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT jsonb_build_object('path', path, 'names', array_agg(DISTINCT name)::text, 'schemas', (array_agg(DISTINCT nspname) || ARRAY(
                   SELECT (parse_ident(m[1]))[1]::name FROM regexp_matches(path, '"(?:[^"]|"")*"|[^ ,]+', 'g') AS m))::text)
          FROM (SELECT proname, pronamespace FROM regexp_matches(tree, ':(?:func|aggfno|winfno)id ([0-9]+)', 'g') AS m
                  JOIN pg_proc ON oid = m[1]::oid
                UNION SELECT oprname, oprnamespace FROM regexp_matches(tree, ':opno ([0-9]+)', 'g') AS m
                  JOIN pg_operator ON oid = m[1]::oid) AS called (name, schema)
          JOIN pg_namespace ON oid = schema);

-- Returns the function's body as PostgreSQL prints it, its parse tree, and the relations and columns that it uses.
CREATE OR REPLACE FUNCTION outbox.try_sql(target regclass, key text, body text, OUT printed text, OUT tree text,
                                          OUT used pg_depend[], OUT obstacle text)
    LANGUAGE plpgsql SET TimeZone = 'UTC' SET DateStyle = 'ISO' SET IntervalStyle = 'postgres' SET extra_float_digits = 1
    SET bytea_output = 'hex' SET lc_monetary = 'C' SET standard_conforming_strings = on AS $$
DECLARE
    command CONSTANT text := format('CREATE FUNCTION outbox.trial(%1$s, %1$s) RETURNS int RETURN %2$s', target, body);
    trial oid;
BEGIN
    PERFORM set_config('search_path', outbox.search_path_of(target), true);
    EXECUTE command;
    SET LOCAL search_path = pg_catalog, pg_temp;
    trial := to_regproc('outbox.trial');
    used := ARRAY(SELECT d FROM pg_depend AS d WHERE classid = 'pg_proc'::regclass AND objid = trial);
    SELECT min(o.obstacle) INTO obstacle FROM unnest(used), outbox.obstacle_in(refclassid, ARRAY[refobjid]) AS o (obstacle)
     WHERE refobjid NOT IN (target, (SELECT reltype FROM pg_class WHERE oid = target));
    SET LOCAL quote_all_identifiers = on;
    SELECT pg_get_function_sqlbody(trial), prosqlbody INTO printed, tree FROM pg_proc WHERE oid = trial;
    RAISE SQLSTATE 'OB000';
EXCEPTION
    WHEN SQLSTATE 'OB000' THEN
        NULL;
    WHEN syntax_error_or_access_rule_violation OR data_exception THEN
        PERFORM outbox.fail(SQLSTATE, format('SQL of key "%s" is not valid: %s', key, SQLERRM),
                            'Give one expression, or one query without a semicolon.');
END $$;

CREATE OR REPLACE FUNCTION outbox.refuse_sql(key text, problem text, advice text) RETURNS text LANGUAGE sql
RETURN outbox.fail('invalid_parameter_value', format('SQL of key "%s" cannot be used: %s', key, problem), advice);

CREATE OR REPLACE FUNCTION outbox.refuse_whole_row(key text) RETURNS text LANGUAGE sql
RETURN outbox.refuse_sql(key, 'it uses the whole row', 'Use its columns, as in (coalesce($1, $2)).id.');

-- The catalog records no dependency on a built-in function, so this reads the parse tree.
CREATE OR REPLACE FUNCTION outbox.check_tree(key text, tree text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    volatility CONSTANT "char" := (
        SELECT max(provolatile::text) FROM regexp_matches(tree, ':(?:op)?funcid ([0-9]+)', 'g') AS m JOIN pg_proc ON oid = m[1]::oid);
BEGIN
    IF key = 'condition' AND (volatility <> 'i' OR tree ~ '[{]SQLVALUEFUNCTION |[{]SUBLINK .*[{]SUBLINK ') THEN
        PERFORM outbox.refuse_sql(key, 'it is not immutable', 'Use only the row''s columns, and immutable functions and operators.');
    ELSIF volatility = 'v' OR tree ~ ':hasForUpdate true' THEN
        PERFORM outbox.refuse_sql(key, 'it locks rows, or calls a volatile function', 'Declare a function STABLE if it only reads.');
    ELSIF split_part(tree, ':cteList', 1) ~ ':has(Aggs|WindowFuncs|TargetSRFs) true' THEN
        PERFORM outbox.refuse_sql(key, 'it does not return one value', 'Aggregate a set in a subquery, such as ARRAY(SELECT ...).');
    END IF;
END $$;

-- "own" is the name under which a condition sees its table.
CREATE OR REPLACE FUNCTION outbox.parts_of_sql(key text, printed text, own text, relations jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    name CONSTANT text := '"(?:[^"]|"")*"';
    row_prefix CONSTANT text := '[(](?:[$][12]|COALESCE[(][$]1, [$]2[)]|COALESCE[(][$]2, [$]1[)])[)][.]';
    parts jsonb := '[]';
    m text[];
BEGIN
    FOR m IN SELECT regexp_matches(printed, format(
        $re$('(?:[^']|'')*'|(%2$s)(%1$s)|([(][$][12] IS NULL[)])|(::|COLLATE |ONLY )?(%1$s(?:[.]%1$s)*)([(]|[.][*]| %1$s)?|[^'"$(:CO]+|.)$re$,
        name, row_prefix), 'g') LOOP
        IF m[1] = '$' OR m[6] = own AND m[7] = '.*' THEN
            PERFORM outbox.refuse_whole_row(key);
        END IF;
        parts := parts || CASE
            WHEN m[1] ^@ chr(39) THEN to_jsonb(quote_literal(replace(substr(left(m[1], -1), 2), chr(39) || chr(39), chr(39))))
            WHEN coalesce(m[2], m[4]) IS NOT NULL
            THEN jsonb_strip_nulls(jsonb_build_object('row', coalesce(m[2], m[4]), 'column', (parse_ident(m[3]))[1]))
            WHEN m[5] <> 'ONLY ' OR m[7] = '(' THEN to_jsonb(m[1])
            WHEN m[6] ^@ (own || '.') THEN jsonb_build_object('row', '', 'column', (parse_ident(m[6]))[2])
            WHEN jsonb_exists(relations, m[6])
            THEN jsonb_build_object('relation', m[6], 'only', m[5], 'alias', coalesce(m[7], ' ' || outbox.quoted((parse_ident(m[6]))[2])))
            ELSE to_jsonb(m[1]) END;
    END LOOP;
    RETURN parts;
END $$;

CREATE OR REPLACE FUNCTION outbox.quoted_name_of(relation regclass) RETURNS text LANGUAGE sql STABLE
RETURN outbox.quoted((outbox.name_of(relation))[1]) || '.' || outbox.quoted((outbox.name_of(relation))[2]);

-- A recorded comparison has the casts and operators of its column's type. Those of built-in types suit one another, but the
-- comparison of a varchar would ignore that it has become a citext. So this is null for them, and must stay the same.
CREATE OR REPLACE FUNCTION outbox.own_type_of(relation regclass, number int) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format_type(atttypid, NULL) FROM pg_attribute
         WHERE attrelid = relation AND attnum = number AND NOT outbox.is_built_in(atttypid));

-- "others" has the further columns of a relation, if the SQL may use its whole row.
CREATE OR REPLACE FUNCTION outbox.relations_in(used pg_depend[], printed text) RETURNS jsonb LANGUAGE sql
RETURN (SELECT coalesce(jsonb_object_agg(name, jsonb_strip_nulls(jsonb_build_object(
                   'name', name, 'identity', outbox.identity_of(relation), 'others', CASE WHEN strpos(printed, '".*') > 0 THEN '[]'::jsonb END,
                   'columns', (SELECT coalesce(jsonb_object_agg(attname, jsonb_build_object(
                                          'name', attname, 'number', attnum, 'type', outbox.own_type_of(relation, attnum),
                                          'mark', outbox.mark_in(attoptions))), '{}')
                                 FROM pg_attribute WHERE attrelid = relation AND attnum = ANY (numbers))))), '{}')
          FROM (SELECT refobjid, array_agg(refobjsubid) FROM unnest(used) WHERE refclassid = 'pg_class'::regclass GROUP BY 1)
                   AS r (relation, numbers), outbox.quoted_name_of(relation) AS name
         WHERE strpos(printed, name) > 0);

CREATE OR REPLACE FUNCTION outbox.record_sql(target regclass, key text, sql text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    is_condition CONSTANT boolean := key IN ('condition', 'where');
    own CONSTANT text := CASE WHEN is_condition THEN outbox.quoted((outbox.name_of(target))[2]) END;
    trial record;
    printed text;
    relations jsonb := '{}';
    calls boolean;
BEGIN
    IF sql ~ '([)]|[$][12])[[:space:]]*[.][[:space:]]*[*]' THEN     -- PostgreSQL would print it as a list of all columns
        PERFORM outbox.refuse_whole_row(key);
    END IF;
    -- The line break ends a comment. The last words show that the text has not left its parentheses.
    SELECT * INTO trial FROM outbox.try_sql(target, key, format(
        CASE WHEN is_condition THEN 'num_nulls(EXISTS (SELECT FROM %2$s WHERE (%1$s)), %3$L)' ELSE 'num_nulls(pg_typeof((%1$s)), %3$L)' END,
        sql || chr(10), target, 'the end'));
    printed := substring(trial.printed FROM format($re$^RETURN "num_nulls"[(]%s, 'the end'[)]\Z$re$, CASE
        WHEN is_condition THEN '[(]EXISTS [(] *SELECT[[:space:]]+FROM (?:"(?:[^"]|"")*"[.]?){2}[[:space:]]+WHERE (.*)[)][)]'
        ELSE '"pg_typeof"[(](.*)[)]' END));
    IF printed IS NULL THEN
        PERFORM outbox.refuse_sql(key, 'it is more than one expression', 'Balance its parentheses.');
    ELSIF trial.obstacle IS NOT NULL THEN
        PERFORM outbox.refuse_obstacle(target, trial.obstacle);
    ELSIF NOT is_condition THEN
        relations := outbox.relations_in(trial.used, printed);
    END IF;
    PERFORM outbox.check_tree(key, trial.tree);
    calls := EXISTS (SELECT FROM unnest(trial.used) WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass));
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'parts', (SELECT jsonb_agg(CASE WHEN part -> 'column' IS NULL THEN part ELSE part || jsonb_build_object(
                                            'type', outbox.own_type_of(target, attnum)) END ORDER BY place)
                    FROM jsonb_array_elements(outbox.parts_of_sql(key, printed, own, relations)) WITH ORDINALITY AS p (part, place)
                    LEFT JOIN pg_attribute ON attrelid = target AND attname = (part ->> 'column')::name),
        'relations', relations, 'reads', calls OR relations <> '{}',
        'calls', CASE WHEN calls THEN outbox.calls_in(trial.tree, outbox.search_path_of(target)) END));
END $$;

CREATE OR REPLACE FUNCTION outbox.refuse_obstacle(target regclass, obstacle text) RETURNS text LANGUAGE sql STRICT
RETURN outbox.fail('insufficient_privilege', format('rule of table %s cannot run: %s', target, obstacle),
                   format('A rule runs as role %s. It must be able to read all rows, and uses only the objects of that role, '
                          || 'its members and superusers.', outbox.installer()));

-- A relation whose columns were renamed becomes a subquery with the recorded names.
CREATE OR REPLACE FUNCTION outbox.relation_sql(relation jsonb, only_sql text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT CASE WHEN bool_or(key <> value ->> 'name')
                    THEN format('(SELECT %s FROM %s%s)', array_to_string(
                             array_agg(format('%I AS %I', value ->> 'name', key) ORDER BY value -> 'number')
                             || ARRAY(SELECT quote_ident(jsonb_array_elements_text(relation -> 'others'))), ', '), only_sql, relation ->> 'name')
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
    has_marks CONSTANT boolean := is_copy AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND outbox.mark_in(attoptions) > 0);
    columns jsonb;
BEGIN
    IF relation IS NULL THEN
        RETURN was;
    END IF;
    SELECT coalesce(jsonb_object_agg(key, value || jsonb_build_object('number', attnum, 'name', outbox.column_name(relation, attnum),
                                                                      'mark', outbox.mark_in(attoptions))), '{}')
      INTO columns FROM jsonb_each(was -> 'columns') LEFT JOIN pg_attribute ON attrelid = relation AND CASE
               WHEN identity = was ->> 'identity' THEN attnum = (value ->> 'number')::int
               WHEN has_marks AND value ->> 'mark' IS NOT NULL THEN outbox.mark_in(attoptions) = (value ->> 'mark')::int AND NOT attisdropped
               ELSE attname = (value ->> 'name')::name END;
    RETURN jsonb_set(was, '{others}', to_jsonb(ARRAY(
               SELECT name FROM pg_attribute, outbox.column_name(relation, attnum) AS name
                WHERE attrelid = relation AND attnum > 0 AND NOT columns ? name
                  AND attnum NOT IN (SELECT (value ->> 'number')::int FROM jsonb_each(columns)) ORDER BY attnum)), create_if_missing => false)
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
    'relations', (SELECT coalesce(jsonb_object_agg(key, outbox.followed_relation(value, is_copy)), '{}') FROM jsonb_each(was -> 'relations')));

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

