-- Dependencies: lets a rule's SQL and lists follow migrations, and finds out when they cannot.
--
-- Each list has a tracking of its table, whose rule has the list's "key" as "entity_id", and its "value" as "columns". So a list
-- follows renames and restores as any rule does. If something that the rule needs is gone, no event can be trusted: the tracking
-- gets a fault, writes succeed, and each transaction reports them in an outbox.uncaptured event.

CREATE OR REPLACE FUNCTION outbox.list_trigger_name(function_name text, list text) RETURNS text LANGUAGE sql STABLE
RETURN format('!outbox_list%s_%s', right(function_name, 13), left(outbox.digest(list), 12));

-- After a restore, the list's trigger shows which table it is.
CREATE OR REPLACE FUNCTION outbox.table_of_list(name text, list outbox.tracking) RETURNS regclass LANGUAGE sql
RETURN coalesce(outbox.table_with(list.table_identity),
                (SELECT tgrelid::regclass FROM pg_trigger
                  WHERE tgname = outbox.list_trigger_name(list.function_name, table_of_list.name)::name AND tgparentid = 0 LIMIT 1),
                to_regclass(list.table_names[cardinality(list.table_names)]));

-- A list that has lost its table or a column keeps its former tracking, so that it stays broken.
CREATE OR REPLACE FUNCTION outbox.followed_list(name text, was outbox.tracking) RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    list CONSTANT outbox.tracking := outbox.follow_migrations(was, outbox.table_of_list(name, was));
    needed CONSTANT text[] := outbox.names_in(was.rule -> 'entity_id') || outbox.names_in(was.rule -> 'columns');
BEGIN
    IF outbox.current_names(was.columns, list.columns, was.table_identity <> list.table_identity) ?& needed
       AND jsonb_array_length(list.rule -> 'columns') = jsonb_array_length(was.rule -> 'columns') THEN
        RETURN list;
    END IF;
    was.fault := 'its table or one of its columns is gone';
    RETURN was;
END $$;

-- A list as its rule shows it. "table" keeps its spelling for as long as that names the table.
CREATE OR REPLACE FUNCTION outbox.list_rule(list outbox.tracking, table_name text, target regclass) RETURNS jsonb LANGUAGE sql
RETURN jsonb_strip_nulls(jsonb_build_object(
    'table', CASE WHEN outbox.table_with(list.table_identity) IS DISTINCT FROM outbox.table_named(table_name, target)
                  THEN list.table_names[cardinality(list.table_names)] ELSE table_name END,
    'key', list.rule -> 'entity_id', 'condition', list.rule -> 'condition', 'mask', list.rule -> 'mask',
    'value', CASE WHEN jsonb_exists(list.rule, 'has_objects') THEN list.rule -> 'columns' ELSE list.rule #> '{columns,0}' END));

-- The tables and views that the rule reads by name.
CREATE OR REPLACE FUNCTION outbox.relations_of(t outbox.tracking) RETURNS oid[] LANGUAGE sql
RETURN ARRAY(SELECT to_regclass(name #>> '{}')::oid FROM jsonb_path_query(t.expressions, '$.*.relations.*.name') AS name
             UNION SELECT outbox.table_with((list).table_identity) FROM outbox.lists_of(t));

-- Whether the reader is ever asked for the tracked table's own row.
CREATE OR REPLACE FUNCTION outbox.reads_own_row(t outbox.tracking) RETURNS boolean LANGUAGE sql STABLE
RETURN t.lists IS NOT NULL OR (SELECT locks AND (has_key OR coalesces) AND tenants IS NOT NULL FROM outbox.shape_of(t));

CREATE OR REPLACE FUNCTION outbox.rival_in(t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT min(outbox.rival_of(calls)) FROM (SELECT jsonb_path_query(t.expressions, '$.*.calls')
                                                 UNION SELECT jsonb_path_query(t.lists, '$.*.expressions.*.calls')) AS c (calls));

-- What of another role could run with the rule. A value's type counts if it is compared, or converted from text.
CREATE OR REPLACE FUNCTION outbox.obstacle_of(t outbox.tracking, target regclass) RETURNS text LANGUAGE sql
RETURN coalesce(
    outbox.rival_in(t),
    outbox.obstacle_in('pg_class', outbox.relations_of(t) || CASE WHEN outbox.reads_own_row(t) THEN ARRAY[target::oid] END),
    outbox.obstacle_in('pg_type', ARRAY(
        SELECT type FROM unnest(t.columns)
         WHERE name IN (SELECT unnest(outbox.row_columns_in(t.expressions)))
            OR (SELECT outbox.reads_own_row(t)) AND jsonb_exists(t.rule -> 'entity_id', name)
        UNION SELECT c.type FROM outbox.lists_of(t), unnest((list).columns) AS c WHERE c.name = ANY (outbox.used_names((list).rule))
        UNION SELECT atttypid FROM outbox.used_columns(t.expressions, target, t.columns)
                JOIN pg_attribute ON attrelid = relation AND attnum = number)));

-- Raises an error if PostgreSQL does not accept the rule's queries. It runs none of them.
CREATE OR REPLACE FUNCTION outbox.check_queries(t outbox.tracking, target regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    query text;
BEGIN
    PERFORM outbox.evaluate(condition -> 'calls',
                            format('SELECT (SELECT true FROM (SELECT (NULL::%s).*) AS outbox_new WHERE false AND (%s)) AS value', target,
                                   outbox.expression_sql(condition, '{"": "outbox_new.%s"}')), NULL::boolean, NULL, NULL)
       FROM (VALUES (t.expressions -> 'condition')) AS c (condition) WHERE condition IS NOT NULL;
    FOR query IN SELECT value FROM jsonb_each_text(CASE WHEN outbox.has_reader(t) THEN outbox.reader_queries(t) END) LOOP
        EXECUTE format('SELECT WHERE false AND EXISTS (%s)', query) USING NULL, NULL, NULL::outbox.change[];
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION outbox.fault_of(t outbox.tracking, target regclass) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    fault CONSTANT text := coalesce(
        CASE WHEN EXISTS (SELECT FROM outbox.sql_of(t.rule) WHERE (t.expressions ? array_to_string(path, '.')) IS NOT TRUE)
                  OR t.rule ? 'lists' AND t.lists IS NULL THEN 'an earlier version has set it'
             WHEN outbox.coalesces(t.rule) AND t.rule -> 'entity_id' = 'null' THEN 'its key is gone' END,
        (SELECT min(format('list "%s" is broken: %s', name, (list).fault)) FROM outbox.lists_of(t) WHERE (list).fault IS NOT NULL),
        (SELECT 'its SQL reads ' || min(name #>> '{}') || ', which is gone'
           FROM jsonb_path_query(t.expressions, '$.*.relations.*.name') AS name WHERE to_regclass(name #>> '{}') IS NULL),
        (SELECT min(format('its SQL uses column "%s" of %s, which %s', recorded_name, relation,
                           CASE WHEN number IS NULL THEN 'is gone' ELSE 'has another type' END))
           FROM outbox.used_columns(t.expressions, target, t.columns)
          WHERE number IS NULL OR outbox.own_type_of(relation, number) IS DISTINCT FROM recorded_type),
        outbox.obstacle_of(t, target));
BEGIN
    IF fault IS NULL THEN
        PERFORM outbox.check_queries(t, target);
    END IF;
    RETURN fault;
EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception OR feature_not_supported THEN
    RETURN 'its SQL fails: ' || SQLERRM;
END $$;

CREATE OR REPLACE FUNCTION outbox.refuse_fault(target regclass, fault text) RETURNS text LANGUAGE sql
RETURN outbox.fail('object_not_in_prerequisite_state', format('rule of table %s cannot run: %s', target, fault),
                   'Correct the rule, and set it with outbox.track() or outbox.alter_rule().');

CREATE OR REPLACE FUNCTION outbox.with_reads(t outbox.tracking, target regclass) RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    named CONSTANT oid[] := array_remove(outbox.relations_of(t), NULL);
BEGIN
    IF t.expressions IS NOT NULL OR t.lists IS NOT NULL THEN
        t.reads := ARRAY(SELECT object FROM outbox.reached_objects(array_fill('pg_class'::regclass, ARRAY[cardinality(named)]), named)
                          WHERE class = 'pg_class'::regclass UNION SELECT target ORDER BY 1);
        t.traits_of_reads := outbox.traits_of(t.reads, is_read => true);
    END IF;
    RETURN t;
END $$;

-- The rule's own text changes too, so that it can be set again.
CREATE OR REPLACE FUNCTION outbox.with_followed_sql(t outbox.tracking, current_names jsonb, is_copy boolean) RETURNS outbox.tracking
    LANGUAGE plpgsql AS $$
DECLARE
    path text[];
    was jsonb;
    expression jsonb;
BEGIN
    FOR path IN SELECT s.path FROM outbox.sql_of(t.rule) AS s WHERE t.expressions ? array_to_string(s.path, '.') LOOP
        was := t.expressions -> array_to_string(path, '.');
        expression := outbox.followed_expression(was, current_names, is_copy);
        t.expressions := jsonb_set(t.expressions, ARRAY[array_to_string(path, '.')], expression);
        CONTINUE WHEN jsonb_path_match(expression, '$.parts.column == null || $.relations.*.columns.*.name == null');
        IF outbox.expression_sql(expression) <> outbox.expression_sql(was) THEN
            t.rule := jsonb_set(t.rule, path, to_jsonb(outbox.expression_sql(expression)));
        END IF;
    END LOOP;
    RETURN t;
END $$;

-- The names that "enrich" and "lists" add to the payload.
CREATE OR REPLACE FUNCTION outbox.added_members(rule jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN ARRAY(SELECT jsonb_object_keys(nullif(rule -> key, 'null')) FROM unnest('{enrich, lists}'::text[]) AS key);

CREATE OR REPLACE FUNCTION outbox.with_followed_dependencies(t outbox.tracking, target regclass, current_names jsonb, is_copy boolean)
    RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    former_reads CONSTANT oid[] := coalesce(t.reads, '{}');
    former_traits text;
    namesakes text[];
    l record;
BEGIN
    IF jsonb_strip_nulls(t.rule) ?| '{condition, variant, enrich, lists}' IS NOT TRUE AND NOT outbox.coalesces(t.rule) THEN
        RETURN t;
    END IF;
    former_traits := outbox.traits_of(former_reads, is_read => true);
    namesakes := ARRAY(SELECT name FROM outbox.published_columns(t) WHERE name = ANY (outbox.added_members(t.rule)));
    IF namesakes <> '{}' THEN
        t.rule := outbox.hiding(t.rule, namesakes);
        t.warning := outbox.warning_of(t, 'These columns have the names of lists or of fields of "enrich", and are left out', namesakes);
    END IF;
    t := outbox.with_followed_sql(t, current_names, is_copy);
    namesakes := ARRAY(SELECT format('%s.%I', relation, recorded_name) FROM outbox.used_columns(t.expressions, target, t.columns)
                         JOIN pg_attribute ON attrelid = relation AND attname = recorded_name::name AND attnum <> number ORDER BY 1);
    IF (strpos(t.warning, array_to_string(namesakes, ', ')) > 0) IS NOT TRUE THEN
        t.warning := outbox.warning_of(t, 'The SQL does not read these columns, though it read earlier ones of their names', namesakes);
    END IF;
    FOR l IN SELECT name, outbox.followed_list(name, list) AS list FROM outbox.lists_of(t) LOOP
        t.lists := jsonb_set(t.lists, ARRAY[l.name], to_jsonb(l.list));
        t.rule := jsonb_set(t.rule, ARRAY['lists', l.name], outbox.list_rule(l.list, t.rule #>> ARRAY['lists', l.name, 'table'], target));
    END LOOP;
    t := outbox.with_reads(t, target);
    t.fault := outbox.fault_of(t, target);
    -- An older snapshot lacks new tables and columns. That is no fault of the rule, and must not be stored as one.
    IF t.fault IS NOT NULL AND current_setting('transaction_isolation') <> 'read committed'
       AND ('outdated' IN (former_traits, t.traits_of_reads)
            OR NOT t.reads <@ ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (t.reads))) THEN
        RAISE serialization_failure USING HINT = 'Retry the transaction.',
            MESSAGE = format('a table that the rule of %s reads has changed since the snapshot of this transaction', target);
    END IF;
    -- Nothing has locked the other tables. If one was altered meanwhile, the next write must look again.
    IF former_traits <> outbox.traits_of(former_reads, is_read => true) THEN
        t.traits_of_reads := 'outdated';
    END IF;
    RETURN t;
END $$;

