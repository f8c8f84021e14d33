-- Row versions: the SQL that a rule with "variant", "enrich", "coalesce" or "lists" needs.
--
-- Its trigger does not write events. It passes the row's versions to 65_changes.sql, which is the same for all rules, and asks
-- the rule's "reader", another generated function, for all that depends on other rows. The reader's queries have the parameters
-- $3 for the key, $4 and $5 for the inputs of the new and the old row, and $6 for the edits of the lists.

CREATE OR REPLACE FUNCTION outbox.coalesces(rule jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE RETURN rule @> '{"coalesce": true}';

CREATE OR REPLACE FUNCTION outbox.has_reader(t outbox.tracking) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN (t.expressions - 'condition' <> '{}' OR t.lists <> '{}') IS TRUE;

-- The generated functions of one rule share the end of their names.
CREATE OR REPLACE FUNCTION outbox.sibling_of(function_name text, kind text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN kind || right(function_name, 13);

CREATE OR REPLACE FUNCTION outbox.lists_of(t outbox.tracking) RETURNS TABLE (name text, list outbox.tracking) LANGUAGE sql STABLE AS $$
    SELECT key, jsonb_populate_record(NULL::outbox.tracking, value) FROM jsonb_each(t.lists)
$$;

-- All that the shared functions must know about a rule. The changes of an entity are merged only if they have one shape.
CREATE OR REPLACE FUNCTION outbox.shape_of(t outbox.tracking) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT jsonb_strip_nulls(jsonb_build_object(
            'target', split_part(t.table_identity, '/', 2), 'table', t.table_names[cardinality(t.table_names)],
            'columns', hashtextextended(concat(ARRAY(SELECT (name, base_type) FROM unnest(t.columns)),
                                               jsonb_path_query_array(t.lists, '$.*.columns[*].base_type')), 0),
            'entity', t.rule -> 'entity', 'prefix', t.rule -> 'prefix',
            'verbs', t.rule -> 'verbs', 'schema_version', t.rule -> 'schema_version', 'tenants', outbox.tenants_of(t.rule),
            'reader', CASE WHEN outbox.has_reader(t) THEN outbox.sibling_of(t.function_name, 'read') END,
            'coalesces', nullif(outbox.coalesces(t.rule), false), 'removes', nullif(outbox.reports_removals(t.rule), false),
            'has_key', nullif(t.has_immediate_key AND NOT outbox.coalesces(t.rule), false),
            'locks', nullif(reads OR t.lists <> '{}', false)))
          FROM jsonb_path_match(t.expressions - 'condition', '$.*.reads == true') AS reads);

CREATE OR REPLACE FUNCTION outbox.digest_sql(source text, columns outbox.table_column[]) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('sha256(convert_to(concat(ROW(%s)), getdatabaseencoding()))', string_agg(outbox.field_sql(source, c), ', '))
          FROM unnest(columns) AS c);

-- Versions are compared by their members. If different values can have the same JSON, a digest follows it, after a control
-- character that JSON cannot contain.
CREATE OR REPLACE FUNCTION outbox.member_sql(source text, c outbox.table_column, rule jsonb) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('%L || %s', to_json(c.name)::text || ':', outbox.json_sql(source, c, rule)) || coalesce(
                   ' || CASE WHEN ' || is_ambiguous || $$ THEN chr(1) || encode($$ || outbox.digest_sql(source, ARRAY[c])
                   || $$, 'hex') || chr(1) ELSE '' END$$, '')
          FROM format(CASE WHEN jsonb_exists(rule -> 'mask', c.name) OR c.conversion = 'checked' THEN 'true'
                           WHEN c.base_type = 'json'::regtype THEN $$json_typeof(%s) = 'null'$$
                           WHEN c.base_type = 'jsonb'::regtype THEN $$%s = 'null'$$
                           WHEN (SELECT typcategory FROM pg_type WHERE oid = c.base_type) = 'A' THEN 'array_lower(%s, 1) <> 1' END,
                      outbox.field_sql(source, c)) AS is_ambiguous);

CREATE OR REPLACE FUNCTION outbox.input_columns(t outbox.tracking) RETURNS outbox.table_column[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT c FROM unnest(t.columns) AS c WHERE name = ANY (outbox.row_columns_in(t.expressions - 'condition')));

CREATE OR REPLACE FUNCTION outbox.version_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN source IS NULL THEN 'NULL::outbox.row_version' ELSE format('ROW(%s)::outbox.row_version', concat_ws(E',\n            ',
    format('CASE WHEN %s THEN %s ELSE 3 END', outbox.condition_sql(source, t), outbox.state_sql(source, t)),
    format('CASE WHEN %s THEN %s ELSE %s END', outbox.condition_sql(source, t), coalesce(outbox.entity_id_sql(source, t), 'NULL'),
           outbox.key_sql(source, t, 'entity_id')),
    outbox.key_sql(source, t, 'ordering_key'), outbox.key_sql(source, t, 'workspace_id'), outbox.key_sql(source, t, 'project_id'),
    outbox.digest_sql(source, ARRAY(SELECT outbox.watched_columns(t))),
    (SELECT format('ARRAY[%s]::text[]', string_agg(outbox.member_sql(source, c, t.rule), ', ')) FROM outbox.published_columns(t) AS c),
    CASE WHEN jsonb_exists(t.rule, 'excluded_changes') THEN (
        SELECT format('ARRAY[%s]::text[]', string_agg(format($$%L || chr(1) || encode(%s, 'hex') || chr(1)$$, to_json(name),
                                                             outbox.digest_sql(source, ARRAY[c])), ', '))
          FROM outbox.columns_in(t, 'watch') AS c WHERE NOT outbox.is_published(t.rule, name)) ELSE 'NULL' END,
    outbox.identity_sql(source, t),
    outbox.texts_sql(source, ARRAY(SELECT outbox.columns_in(t, 'entity_id'))),
    outbox.texts_sql(source, outbox.input_columns(t)))) END;

-- The call for one changed row. The row that an INSERT or DELETE lacks is null.
CREATE OR REPLACE FUNCTION outbox.versions_sql(old_row text, new_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN format('outbox.capture_versions(%L, %s, %s, %s, %s)', outbox.shape_of(t), outbox.version_sql(old_row, t),
              outbox.version_sql(new_row, t), outbox.initiator_id_sql(coalesce(new_row, old_row), t), outbox.initiator_type_sql(t.rule));

-- What a row of a list's table adds to the list of its entity ("sign" 1), or takes from it (-1). Null if it is no item.
CREATE OR REPLACE FUNCTION outbox.item_sql(source text, sign int, name text, list outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN source IS NULL THEN 'NULL' ELSE (
    SELECT format('CASE WHEN num_nulls(%s) = 0 AND %s THEN ROW(%s, %s, ROW(%L, %s, %s))::outbox.list_item END',
                  string_agg(outbox.field_sql(source, c), ', '), outbox.condition_sql(source, list),
                  outbox.key_sql(source, list, 'entity_id'), outbox.texts_sql(source, array_agg(c)), item_sql.name,
                  outbox.texts_sql(source, ARRAY(SELECT outbox.columns_in(list, 'columns'))), sign)
      FROM outbox.columns_in(list, 'entity_id') AS c) END;

CREATE OR REPLACE FUNCTION outbox.items_sql(old_row text, new_row text, name text, list outbox.tracking, t outbox.tracking)
    RETURNS text LANGUAGE sql STABLE
RETURN format('outbox.capture_items(%L, %s, %s, %s, %s)', outbox.shape_of(t), outbox.item_sql(old_row, -1, name, list),
              outbox.item_sql(new_row, 1, name, list), outbox.initiator_id_sql(coalesce(new_row, old_row), list),
              outbox.initiator_type_sql(t.rule));

-- The schema of a type's comparisons. Those of pg_catalog would compare a citext as text. It is null for a user's composite,
-- array or range.
CREATE OR REPLACE FUNCTION outbox.operator_schema(type oid) RETURNS regnamespace LANGUAGE sql STABLE
RETURN CASE WHEN outbox.is_built_in(type) OR (SELECT typtype FROM pg_type WHERE oid = type) = 'e' THEN 'pg_catalog'::regnamespace
            ELSE (SELECT opcnamespace::regnamespace FROM pg_opclass JOIN pg_am AS am ON am.oid = opcmethod
                   WHERE opcintype = type AND opcdefault AND amname = 'btree') END;

CREATE OR REPLACE FUNCTION outbox.table_sql(target regclass) RETURNS text LANGUAGE sql STABLE
RETURN format('%s %s AS new_row', (SELECT 'ONLY' FROM pg_class WHERE oid = target AND relkind = 'r'), target);

-- The FROM and WHERE for the rows with the key $3. A list's integer may be narrower than its entity's.
CREATE OR REPLACE FUNCTION outbox.lookup_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN (SELECT format('%s WHERE %s', outbox.table_sql(outbox.table_with(t.table_identity)), string_agg(format(
                   '%s::%s OPERATOR(%s.=) $3[%s]::%s', outbox.field_sql('new_row', c), format_type(base_type, -1),
                   coalesce(outbox.operator_schema(base_type), 'pg_catalog'), array_position(outbox.names_in(t.rule -> 'entity_id'), name),
                   CASE WHEN base_type IN ('int2'::regtype, 'int4'::regtype) THEN 'bigint' ELSE format_type(base_type, -1) END), ' AND '))
          FROM outbox.columns_in(t, 'entity_id') AS c);

CREATE OR REPLACE FUNCTION outbox.is_sortable(type oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    EXECUTE format('SELECT NULL::%s ORDER BY 1', format_type(type, -1));
    RETURN true;
EXCEPTION WHEN undefined_function THEN
    RETURN false;
END $$;

-- A list as a member of the payload. "rows" provides its items as new_row. A masked column does not sort them, because
-- their order would reveal something about its values.
CREATE OR REPLACE FUNCTION outbox.list_sql(name text, list outbox.tracking, rows text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format($$%L || array_to_string(ARRAY(SELECT (%s) COLLATE "C" FROM %s ORDER BY %s1), ',') || ']'$$,
                      to_json(list_sql.name)::text || ':[',
                      CASE WHEN jsonb_exists(list.rule, 'has_objects')
                           THEN format($$'{' || %s || '}'$$, string_agg(format(
                                    '%L || %s', to_json(c.name)::text || ':', outbox.json_sql('new_row', c, list.rule)), $$ || ',' || $$))
                           ELSE min(outbox.json_sql('new_row', c, list.rule)) END, rows,
                      string_agg(outbox.field_sql('new_row', c) || ', ', '')
                          FILTER (WHERE NOT jsonb_exists(list.rule -> 'mask', c.name) AND outbox.is_sortable(base_type)))
          FROM outbox.columns_in(list, 'columns') AS c);

CREATE OR REPLACE FUNCTION outbox.current_items_sql(list outbox.tracking) RETURNS text LANGUAGE sql
RETURN format('%s AND %s', outbox.lookup_sql(list), outbox.condition_sql('new_row', list));

-- The list without the transaction's edits, or null if it has none.
CREATE OR REPLACE FUNCTION outbox.previous_list_sql(name text, list outbox.tracking) RETURNS text LANGUAGE sql
RETURN (SELECT format('CASE WHEN %L IN (SELECT list FROM unnest($6)) THEN %s END', name, outbox.list_sql(name, list, format(
                   $$(SELECT %1$s FROM %2$s
                      UNION ALL SELECT item FROM unnest($6), generate_series(1, -sign) WHERE list = %3$L
                      EXCEPT ALL SELECT item FROM unnest($6), generate_series(1, sign) WHERE list = %3$L) AS items (item),
                     LATERAL %4$s AS new_row$$,
                   outbox.texts_sql('new_row', columns), outbox.current_items_sql(list), name, outbox.typed_sql('item', columns, list))))
          FROM (SELECT ARRAY(SELECT outbox.columns_in(list, 'columns'))) AS c (columns));

-- One of "variant" and "enrich" as an item of a select list. Its type has no domains.
CREATE OR REPLACE FUNCTION outbox.answer_sql(expression jsonb) RETURNS text LANGUAGE sql STABLE
RETURN format('coalesce((%s), NULL)', outbox.expression_sql(expression, '{
    "($1).": "outbox_new.%s", "($2).": "outbox_old.%s", "($1 IS NULL)": "($4 IS NULL)", "($2 IS NULL)": "($5 IS NULL)",
    "(COALESCE($1, $2)).": "(CASE WHEN $4 IS NULL THEN outbox_old.%1$s ELSE outbox_new.%1$s END)",
    "(COALESCE($2, $1)).": "(CASE WHEN $5 IS NULL THEN outbox_new.%1$s ELSE outbox_old.%1$s END)"}'));

CREATE OR REPLACE FUNCTION outbox.inputs_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN format('%s AS outbox_new, %s AS outbox_old', outbox.typed_sql('$4', outbox.input_columns(t), t),
              outbox.typed_sql('$5', outbox.input_columns(t), t));

-- The values of "variant" and "enrich" as columns, with the SQL of each. A query without rows gives its type, and runs nothing.
CREATE OR REPLACE FUNCTION outbox.answer_columns(t outbox.tracking) RETURNS TABLE (key text, c outbox.table_column, sql text)
    LANGUAGE plpgsql AS $$
DECLARE
    path text;
    query text;
BEGIN
    FOR key, c.name, path, sql IN SELECT e.key, 'answer_' || ordinality, value ->> 'path', outbox.answer_sql(value)
                                    FROM jsonb_each(t.expressions - 'condition') WITH ORDINALITY AS e LOOP
        query := format('SELECT %s AS value FROM %s', sql, outbox.inputs_sql(t));
        c.base_type := outbox.evaluate(coalesce(path, 'pg_catalog, pg_temp'),
                                       format('SELECT pg_catalog.pg_typeof((%s WHERE false)) AS value', query), NULL::regtype, NULL, NULL);
        c.conversion := outbox.conversion_of(c.base_type);
        IF path IS NOT NULL THEN
            sql := format('outbox.evaluate(%L, %L, NULL::%s, $4, $5)', path, query, format_type(c.base_type, -1));
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- The reader's queries, by question. Each gives the fields of an outbox.reading but the first.
CREATE OR REPLACE FUNCTION outbox.reader_queries(t outbox.tracking) RETURNS jsonb LANGUAGE sql
RETURN jsonb_build_object(
    'row', format('(SELECT %s FROM %s LIMIT 1), NULL::text, NULL::text, NULL::text[]', outbox.version_sql('new_row', t),
                  CASE WHEN t.rule -> 'entity_id' = 'null' THEN outbox.table_sql(outbox.table_with(t.table_identity))
                       ELSE outbox.lookup_sql(t) END),
    'answers', (SELECT format('NULL::outbox.row_version, %s, %s, ARRAY[%s]::text[] FROM (SELECT %s FROM %s OFFSET 0) AS answers',
                              coalesce(min(format($$nullif(%s::text, '')$$, (c).name)) FILTER (WHERE key = 'variant'), 'NULL::text'),
                              coalesce(string_agg(format('%L || %s', to_json(substr(key, length('enrich.') + 1))::text || ':',
                                                         outbox.json_sql('answers', c, t.rule - 'mask')), $$ || ',' || $$)
                                           FILTER (WHERE key <> 'variant'), 'NULL::text'),
                              (SELECT string_agg(outbox.list_sql(name, list, outbox.current_items_sql(list)), ', ') FROM outbox.lists_of(t)),
                              string_agg(sql || ' AS ' || (c).name, ', '), outbox.inputs_sql(t))
                  FROM outbox.answer_columns(t)),
    'previous', (SELECT format('NULL::outbox.row_version, NULL::text, NULL::text, ARRAY[%s]::text[]',
                               string_agg(outbox.previous_list_sql(name, list), ', ')) FROM outbox.lists_of(t)));
