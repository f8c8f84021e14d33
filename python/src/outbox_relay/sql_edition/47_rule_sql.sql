-- SQL in rules: checks and records a "condition", "variant" or "enrich".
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

-- Always quoted, because PL/pgSQL reserves words that quote_ident() does not know.
CREATE OR REPLACE FUNCTION outbox.quoted(name text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN '"' || replace(name, '"', '""') || '"';
END $$;

-- The SQL of a rule, by its path in the rule.
CREATE OR REPLACE FUNCTION outbox.sql_of(rule jsonb) RETURNS TABLE (path text[], sql text) LANGUAGE sql IMMUTABLE AS $$
    SELECT ARRAY[key], rule ->> key FROM unnest('{condition, variant}'::text[]) AS key WHERE rule -> key <> 'null'
    UNION ALL
    SELECT ARRAY['enrich', key], value FROM jsonb_each_text(nullif(rule -> 'enrich', 'null'))
$$;

-- Names are looked up as in the extension: in the table's schema, and in those of its columns' types.
CREATE OR REPLACE FUNCTION outbox.search_path_of(target regclass) RETURNS text LANGUAGE sql
RETURN concat_ws(', ', quote_ident((outbox.name_of(target))[1]), (
    SELECT string_agg(DISTINCT typnamespace::regnamespace::text, ', ') FROM unnest(outbox.columns_of(target))
      JOIN pg_type AS y ON y.oid = base_type WHERE typtype = 'b' AND NOT outbox.is_built_in(base_type)), 'pg_temp');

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
    -- The groups: 1 the token, 2 and 3 a column of the changed row, 4 a test for that row, and 5 to 7 a name with its context.
    FOR m IN SELECT regexp_matches(printed, format(concat_ws('|',
        $re$('(?:[^']|'')*'$re$, '(%2$s)(%1$s)', '([(][$][12] IS NULL[)])',
        '(::|COLLATE |ONLY )?(%1$s(?:[.]%1$s)*)([(]|[.][*]| %1$s)?', $re$[^'"$(:CO]+|.)$re$), name, row_prefix), 'g') LOOP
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
                   'name', name, 'identity', outbox.identity_of(relation),
                   'others', CASE WHEN strpos(printed, '".*') > 0 THEN '[]'::jsonb END,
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

