-- Row versions: the SQL that a rule with "variant", "enrich", "coalesce" or "lists" needs.
--
-- Its trigger does not write events. It passes the row's versions to 65_changes.sql, which is the same for all rules, and asks
-- the rule's "reader", another generated function, for all that depends on other rows. The reader's queries get an array of
-- changes as $3, and see each as outbox_change.

CREATE OR REPLACE FUNCTION outbox.coalesces(rule jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE RETURN rule @> '{"coalesce": true}';

CREATE OR REPLACE FUNCTION outbox.has_reader(t outbox.tracking) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN (t.expressions - 'condition' <> '{}' OR t.lists <> '{}') IS TRUE;

-- The generated functions of one rule share the end of their names.
CREATE OR REPLACE FUNCTION outbox.sibling_of(function_name text, kind text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN kind || right(function_name, 13);

CREATE OR REPLACE FUNCTION outbox.lists_of(t outbox.tracking) RETURNS TABLE (name text, list outbox.tracking) LANGUAGE sql STABLE AS $$
    SELECT key, jsonb_populate_record(NULL::outbox.tracking, value) FROM jsonb_each(t.lists)
$$;

-- A percent sign in the template is a JSON escape, so that each "%s" stands for a member. A last "+" in "watched" stands for the
-- key "excluded_changes".
CREATE OR REPLACE FUNCTION outbox.shape_of(t outbox.tracking, OUT shape outbox.shape) LANGUAGE plpgsql STABLE AS $$
BEGIN
    shape := (NULL, split_part(t.table_identity, '/', 2), t.table_names[cardinality(t.table_names)], t.rule ->> 'entity',
              t.rule ->> 'prefix',
              ARRAY(SELECT coalesce(t.rule -> 'verbs' ->> operation, '') FROM unnest('{insert, update, delete}'::text[]) AS operation),
              t.rule ->> 'schema_version', outbox.tenants_of(t.rule),
              CASE WHEN outbox.has_reader(t) THEN outbox.sibling_of(t.function_name, 'read') END, outbox.coalesces(t.rule),
              outbox.reports_removals(t.rule) IS TRUE, (t.has_immediate_key AND NOT outbox.coalesces(t.rule)) IS TRUE,
              (jsonb_path_match(t.expressions - 'condition', '$.*.reads == true') OR t.lists <> '{}') IS TRUE, NULL, NULL)::outbox.shape;
    IF shape.reader IS NOT NULL OR shape.coalesces THEN
        SELECT coalesce(string_agg(concat(',', replace(to_json(name)::text, '%', chr(92) || 'u0025'), ':%s'), ''), ''),
               concat(string_agg((name IN (SELECT name FROM outbox.watched_columns(t)))::int::text, ''),
                      CASE WHEN t.rule ? 'excluded_changes' THEN '+' END)
          INTO shape.template, shape.watched FROM outbox.published_columns(t);
    END IF;
    shape.id := hashtextextended(concat(shape, ARRAY(SELECT (name, base_type) FROM unnest(t.columns)),
                                        jsonb_path_query_array(t.lists, '$.*.columns[*].base_type')), 0);
END $$;

CREATE OR REPLACE FUNCTION outbox.digest_sql(source text, columns outbox.table_column[]) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT 'sha256(convert_to(concat(ROW(' || string_agg(outbox.field_sql(source, c), ', ') || ')), getdatabaseencoding()))::text'
          FROM unnest(columns) AS c);

-- Null if the rule has no column whose different values can have the same JSON.
CREATE OR REPLACE FUNCTION outbox.details_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('ARRAY[%s]::text[]', string_agg(coalesce(detail, 'NULL'), ', ')) FROM outbox.published_columns(t) AS c,
               LATERAL (VALUES (CASE WHEN jsonb_exists(t.rule -> 'mask', name) OR conversion = 'checked'
                                     THEN outbox.digest_sql(source, ARRAY[c])
                                     WHEN (SELECT typcategory FROM pg_type WHERE oid = base_type) = 'A'
                                     THEN format('array_dims(%s)', outbox.field_sql(source, c)) END)) AS d (detail)
        HAVING count(detail) > 0);

-- One digest for all columns, unless "excluded_changes" needs one for each.
CREATE OR REPLACE FUNCTION outbox.unshown_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT 'ARRAY[' || CASE WHEN jsonb_exists(t.rule, 'excluded_changes')
                                THEN string_agg(format('%L || chr(1) || %s', to_json(name), outbox.digest_sql(source, ARRAY[c])), ', ')
                                ELSE outbox.digest_sql(source, array_agg(c)) END || ']'
          FROM outbox.columns_in(t, 'watch') AS c WHERE NOT outbox.is_published(t.rule, name));

CREATE OR REPLACE FUNCTION outbox.input_columns(t outbox.tracking) RETURNS outbox.table_column[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT c FROM unnest(t.columns) AS c WHERE name = ANY (outbox.row_columns_in(t.expressions - 'condition')));

-- Equal keys can differ in their text, as a citext does, or 1 and 1.0. Changes are then merged and locked by the hash of their
-- key's type. Null for any other key.
CREATE OR REPLACE FUNCTION outbox.entity_key_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('CASE WHEN num_nulls(%1$s) = 0 THEN hash_record_extended(ROW(%1$s), 0)::text END',
                      string_agg(outbox.field_sql(source, c), ', '))
          FROM outbox.columns_in(t, 'entity_id') AS c
        HAVING NOT bool_and(outbox.casts_plainly(c)) AND bool_and(outbox.casts_plainly(c) OR base_type IN (
                   SELECT opcintype FROM pg_opclass JOIN pg_am AS am ON am.oid = opcmethod JOIN pg_amproc ON amprocfamily = opcfamily
                    WHERE amname = 'hash' AND opcdefault AND amproclefttype = opcintype AND amprocnum = 2)));

CREATE OR REPLACE FUNCTION outbox.version_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN source IS NULL THEN 'NULL::outbox.row_version' ELSE format('ROW(%s)::outbox.row_version', concat_ws(E',\n            ',
    format('CASE WHEN %s THEN %s ELSE 3 END', outbox.condition_sql(source, t), outbox.state_sql(source, t)),
    format('CASE WHEN %s THEN %s ELSE %s END', outbox.condition_sql(source, t), coalesce(outbox.entity_id_sql(source, t), 'NULL'),
           outbox.key_sql(source, t, 'entity_id')), coalesce(outbox.entity_key_sql(source, t), 'NULL'),
    outbox.key_sql(source, t, 'ordering_key'), outbox.key_sql(source, t, 'workspace_id'), outbox.key_sql(source, t, 'project_id'),
    -- Without coalesce(), the cast would be one for each element, which costs more to prepare.
    (SELECT format('coalesce(ARRAY[%s]::json[])::text[]', string_agg(format('to_json(%s)', outbox.shown_sql(source, c, t.rule)), ', '))
       FROM outbox.published_columns(t) AS c),
    coalesce(outbox.details_sql(source, t), 'NULL'), coalesce(outbox.unshown_sql(source, t), 'NULL'),
    outbox.identity_sql(source, t),
    outbox.texts_sql(source, ARRAY(SELECT outbox.columns_in(t, 'entity_id'))),
    outbox.texts_sql(source, outbox.input_columns(t)))) END;

-- The call for one changed row. The row that an INSERT or DELETE lacks is null, and a coalescing rule then has nothing to decide.
CREATE OR REPLACE FUNCTION outbox.versions_sql(old_row text, new_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN format(CASE WHEN outbox.coalesces(t.rule) AND old_row || new_row IS NULL
                   THEN $$outbox.stage('row', $$ ELSE 'outbox.capture_versions(' END
              || '%L, %s, %s, ARRAY[%s, %s])', outbox.shape_of(t), outbox.version_sql(old_row, t),
              outbox.version_sql(new_row, t), outbox.initiator_id_sql(coalesce(new_row, old_row), t), outbox.initiator_type_sql(t.rule));

-- What a row of a list's table adds to the list of its entity ("sign" 1), or takes from it (-1). Null if it is no item.
CREATE OR REPLACE FUNCTION outbox.item_sql(source text, sign int, name text, list outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN source IS NULL THEN 'NULL' ELSE (
    SELECT format('CASE WHEN num_nulls(%s) = 0 AND %s THEN ROW(%s, %s, ROW(%L, %s, %s))::outbox.list_item END',
                  string_agg(outbox.field_sql(source, c), ', '), outbox.condition_sql(source, list),
                  coalesce(outbox.entity_key_sql(source, list), outbox.key_sql(source, list, 'entity_id')),
                  outbox.texts_sql(source, array_agg(c)), item_sql.name,
                  outbox.texts_sql(source, ARRAY(SELECT outbox.columns_in(list, 'columns'))), sign)
      FROM outbox.columns_in(list, 'entity_id') AS c) END;

CREATE OR REPLACE FUNCTION outbox.items_sql(old_row text, new_row text, name text, list outbox.tracking, t outbox.tracking)
    RETURNS text LANGUAGE sql STABLE
RETURN format('outbox.capture_items(%L, %s, %s, ARRAY[%s, %s])', outbox.shape_of(t), outbox.item_sql(old_row, -1, name, list),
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

-- The FROM and WHERE for the rows with a change's key. A list's integer may be narrower than its entity's.
CREATE OR REPLACE FUNCTION outbox.lookup_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN (SELECT format('%s WHERE %s', outbox.table_sql(outbox.table_with(t.table_identity)), string_agg(format(
                   '%s::%s OPERATOR(%s.=) outbox_change.key[%s]::%s', outbox.field_sql('new_row', c), format_type(base_type, -1),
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
-- their order would reveal something about its values. An array of plain values costs less than joining their JSON.
CREATE OR REPLACE FUNCTION outbox.list_sql(name text, list outbox.tracking, rows text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT CASE WHEN NOT jsonb_exists(list.rule, 'has_objects')
                         AND bool_and(outbox.casts_plainly(c)
                                      AND outbox.shown_sql('new_row', c, list.rule) = outbox.field_sql('new_row', c))
                    THEN format('concat(%L, to_json(ARRAY(SELECT %s::%s FROM %s ORDER BY 1 LIMIT outbox.max_list_items() + 1)))',
                                to_json(list_sql.name)::text || ':', min(outbox.field_sql('new_row', c)), min(format_type(base_type, -1)),
                                rows)
                    ELSE format($$%L || array_to_string(ARRAY(SELECT (%s) COLLATE "C" FROM %s ORDER BY %s1
                                                               LIMIT outbox.max_list_items() + 1), ',') || ']'$$,
                                to_json(list_sql.name)::text || ':[',
                                CASE WHEN jsonb_exists(list.rule, 'has_objects')
                                     THEN format($$'{' || %s || '}'$$, outbox.object_members_sql('new_row', array_agg(c), list.rule))
                                     ELSE min(outbox.json_sql('new_row', c, list.rule)) END, rows,
                                string_agg(outbox.field_sql('new_row', c) || ', ', '')
                                    FILTER (WHERE NOT jsonb_exists(list.rule -> 'mask', c.name) AND outbox.is_sortable(base_type))) END
          FROM outbox.columns_in(list, 'columns') AS c);

CREATE OR REPLACE FUNCTION outbox.current_items_sql(list outbox.tracking) RETURNS text LANGUAGE sql
RETURN format('%s AND %s', outbox.lookup_sql(list), outbox.condition_sql('new_row', list));

-- The list without the transaction's edits, or null if it has none.
CREATE OR REPLACE FUNCTION outbox.previous_list_sql(name text, list outbox.tracking) RETURNS text LANGUAGE sql
RETURN (SELECT format('CASE WHEN %L = ANY (outbox_change.edited) THEN %s END', name, outbox.list_sql(name, list, format(
                   $$(SELECT %1$s FROM %2$s
                      UNION ALL SELECT item FROM unnest(outbox_change.edits) WHERE list = %3$L AND sign < 0
                      EXCEPT ALL SELECT item FROM unnest(outbox_change.edits) WHERE list = %3$L AND sign > 0) AS items (item),
                     LATERAL %4$s AS new_row$$,
                   outbox.texts_sql('new_row', columns), outbox.current_items_sql(list), name, outbox.typed_sql('item', columns, list))))
          FROM (SELECT ARRAY(SELECT outbox.columns_in(list, 'columns'))) AS c (columns));

-- One of "variant" and "enrich" as an item of a select list, with these arrays of inputs. Its type has no domains.
CREATE OR REPLACE FUNCTION outbox.answer_sql(expression jsonb, new_inputs text, old_inputs text) RETURNS text LANGUAGE sql STABLE
RETURN format('coalesce((%s), NULL)', outbox.expression_sql(expression, jsonb_build_object(
    '($1).', 'outbox_new.%s', '($2).', 'outbox_old.%s',
    '($1 IS NULL)', format('(%s IS NULL)', new_inputs), '($2 IS NULL)', format('(%s IS NULL)', old_inputs),
    '(COALESCE($1, $2)).', '(CASE WHEN ' || new_inputs || ' IS NULL THEN outbox_old.%1$s ELSE outbox_new.%1$s END)',
    '(COALESCE($2, $1)).', '(CASE WHEN ' || old_inputs || ' IS NULL THEN outbox_new.%1$s ELSE outbox_old.%1$s END)')));

CREATE OR REPLACE FUNCTION outbox.inputs_sql(t outbox.tracking, new_inputs text, old_inputs text) RETURNS text LANGUAGE sql
RETURN format('%s AS outbox_new, %s AS outbox_old', outbox.typed_sql(new_inputs, outbox.input_columns(t), t),
              outbox.typed_sql(old_inputs, outbox.input_columns(t), t));

-- The values of "variant" and "enrich" as columns, with the SQL of each. A query without rows gives its type, and runs nothing.
CREATE OR REPLACE FUNCTION outbox.answer_columns(t outbox.tracking) RETURNS TABLE (key text, c outbox.table_column, sql text)
    LANGUAGE plpgsql AS $$
DECLARE
    expression jsonb;
    query text;
BEGIN
    FOR key, expression, c.name IN SELECT e.key, value, 'answer_' || ordinality
                                     FROM jsonb_each(t.expressions - 'condition') WITH ORDINALITY AS e LOOP
        query := format('SELECT %s AS value FROM %s', outbox.answer_sql(expression, '$1', '$2'), outbox.inputs_sql(t, '$1', '$2'));
        c.base_type := outbox.evaluate(expression -> 'calls', format('SELECT pg_catalog.pg_typeof((%s WHERE false)) AS value', query),
                                       NULL::regtype, NULL, NULL);
        c.conversion := outbox.conversion_of(c.base_type);
        sql := CASE WHEN expression ? 'calls'
                    THEN format('outbox.evaluate(%L, %L, NULL::%s, outbox_change.new_inputs, outbox_change.old_inputs)',
                                expression -> 'calls', query, format_type(c.base_type, -1))
                    ELSE outbox.answer_sql(expression, 'outbox_change.new_inputs', 'outbox_change.old_inputs') END;
        RETURN NEXT;
    END LOOP;
END $$;

-- The fields of an outbox.reading from "variant" to "lists", and the FROM item that they need.
CREATE OR REPLACE FUNCTION outbox.answers_sql(t outbox.tracking, OUT fields text, OUT source text) LANGUAGE sql AS $$
    SELECT format('%s, %s, ARRAY[%s]::text[]',
                  coalesce(min(format($sql$nullif(%s::text, '')$sql$, (c).name)) FILTER (WHERE key = 'variant'), 'NULL'),
                  coalesce(string_agg(format('%L || %s', to_json(substr(key, length('enrich.') + 1))::text || ':',
                                             outbox.json_sql('answers', c, t.rule - 'mask')), $sql$ || ',' || $sql$)
                               FILTER (WHERE key <> 'variant'), 'NULL'),
                  (SELECT string_agg(outbox.list_sql(name, list, outbox.current_items_sql(list)), ', ') FROM outbox.lists_of(t))),
           format('(SELECT %s FROM %s OFFSET 0) AS answers', string_agg(sql || ' AS ' || (c).name, ', '),
                  outbox.inputs_sql(t, 'outbox_change.new_inputs', 'outbox_change.old_inputs'))
      FROM outbox.answer_columns(t)
$$;

-- The reader's queries, each of which gives an outbox.reading for each change.
--   answers  The variant, the fields of "enrich", and the lists.
--   edits    Those, the previous lists, and the row if the change lacks it. The rule's SQL does not run for a row without an event.
--   row      Only the row.
CREATE OR REPLACE FUNCTION outbox.reader_queries(t outbox.tracking) RETURNS jsonb LANGUAGE sql
RETURN (SELECT jsonb_strip_nulls(jsonb_build_object(
            'answers', format('SELECT ROW(NULL, NULL, NULL, %s, NULL)::outbox.reading FROM %s, LATERAL %s', fields, changes, source),
            'row', CASE WHEN t.rule -> 'entity_id' <> 'null'
                        THEN format('SELECT ROW(NULL, %s, NULL, NULL, NULL, NULL, NULL)::outbox.reading FROM %s', row_sql, changes) END,
            'edits', CASE WHEN t.lists IS NOT NULL THEN format($$
                SELECT (SELECT ROW(NULL, version, %L, %s, ARRAY[%s])::outbox.reading FROM %s WHERE has_event)
                  FROM (SELECT key, edits, edited, version, data IS NOT NULL OR (version).state < 2 AS has_event,
                               coalesce((version).inputs, new_inputs) AS new_inputs, coalesce((version).inputs, old_inputs) AS old_inputs
                          FROM (SELECT *, CASE WHEN data IS NULL THEN %s END AS version FROM %s OFFSET 0) AS found) AS outbox_change$$,
                (outbox.shape_of(t)).template, fields,
                (SELECT string_agg(outbox.previous_list_sql(name, list), ', ') FROM outbox.lists_of(t)),
                source, row_sql, changes) END))
          FROM outbox.answers_sql(t),
               format('(SELECT %s FROM %s LIMIT 1)', outbox.version_sql('new_row', t), outbox.lookup_sql(t)) AS row_sql,
               -- unnest() in FROM would prepare all fields of a change.
               concat('(SELECT (c).key, (c).new_inputs, (c).old_inputs, (c).data, (c).edits, (c).edited',
                      ' FROM (SELECT unnest($3)) AS given (c)) AS outbox_change') AS changes);

