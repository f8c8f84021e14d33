-- Statements: turns a rule into one INSERT for each operation. Every function named *_sql returns SQL text.
--
-- "source", "old_row" and "new_row" are the SQL for a row: OLD or NEW in a trigger function, or an item of rows_sql().
-- The operation LEAVE is the delete that an UPDATE causes: it shows the old row, and has the initiator of the new one.
-- A value of a user-defined type is only passed to functions that take any type, so that no cast of it can run.

CREATE OR REPLACE FUNCTION outbox.field_sql(source text, c outbox.table_column) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN source || '.' || outbox.quoted(c.name);
END $$;

-- The columns that a key of the rule names, in its order.
CREATE OR REPLACE FUNCTION outbox.columns_in(t outbox.tracking, key text) RETURNS SETOF outbox.table_column
    LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT c.* FROM unnest(outbox.names_in(t.rule -> key)) WITH ORDINALITY AS k(name, place) JOIN unnest(t.columns) AS c USING (name)
     ORDER BY place;
END $$;

CREATE OR REPLACE FUNCTION outbox.published_columns(t outbox.tracking) RETURNS SETOF outbox.table_column LANGUAGE sql STABLE AS $$
    SELECT c FROM unnest(t.columns) AS c WHERE outbox.is_published(t.rule, name)
$$;

CREATE OR REPLACE FUNCTION outbox.parse_array(literal text) RETURNS text[] LANGUAGE plpgsql IMMUTABLE SET array_nulls = on AS $$
BEGIN
    RETURN literal::text[];
END $$;

-- concat() calls the type's output function. IS NULL would also be true for a composite of nulls.
CREATE OR REPLACE FUNCTION outbox.output_sql(source text, c outbox.table_column) RETURNS text LANGUAGE sql STABLE
RETURN format('CASE WHEN num_nulls(%1$s) = 0 THEN %2$s(concat(%1$s)) END', outbox.field_sql(source, c),
              (SELECT 'outbox.parse_array' FROM pg_type WHERE oid = c.base_type AND typcategory = 'A' AND typdelim = ','));

-- Makes strings of the bigint and numeric values in the JSON of an array or a composite value.
CREATE OR REPLACE FUNCTION outbox.quote_numbers(value json, type oid) RETURNS json LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    t CONSTANT pg_type := (SELECT p FROM pg_type AS p WHERE oid = type);
    kind CONSTANT text := json_typeof(value);
BEGIN
    RETURN CASE
        WHEN t.typtype = 'd' THEN outbox.quote_numbers(value, t.typbasetype)
        WHEN kind = 'number' AND t.typname IN ('int8', 'numeric') THEN to_json(value::text)
        WHEN t.typcategory = 'A' AND kind <> 'array' THEN outbox.quote_numbers(value, t.typelem)
        WHEN t.typcategory = 'A' AND t.typname NOT IN ('_json', '_jsonb')
        THEN (SELECT coalesce(json_agg(outbox.quote_numbers(item, type)), '[]') FROM json_array_elements(value) AS item)
        WHEN t.typtype = 'c' AND kind = 'object'
        THEN (SELECT coalesce(json_object_agg(key, outbox.quote_numbers(field, atttypid) ORDER BY attnum), '{}')
                FROM json_each(value) AS f (key, field) JOIN pg_attribute ON attrelid = t.typrelid AND attname = key::name)
        ELSE value END;
EXCEPTION WHEN data_exception THEN
    RETURN value;       -- a json field has an escape that text cannot hold, which must not fail the write
END $$;

-- The column's value, in a type that is safe for to_json().
CREATE OR REPLACE FUNCTION outbox.value_sql(source text, c outbox.table_column, rule jsonb) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN c.conversion = 'checked'
                THEN format('CASE WHEN outbox.is_trusted(%1$s) THEN '
                            || CASE rule ->> 'numbers' WHEN 'string' THEN 'outbox.quote_numbers(to_json(%2$s), %1$s)'
                                    ELSE 'to_json(%2$s)' END
                            || ' ELSE to_json(%3$s) END', c.base_type, outbox.field_sql(source, c), outbox.output_sql(source, c))
                WHEN c.conversion = 'text'
                     OR rule ->> 'numbers' = 'string' AND c.base_type::regtype::text IN ('bigint', 'numeric', 'bigint[]', 'numeric[]')
                THEN outbox.output_sql(source, c)
                ELSE outbox.field_sql(source, c) END;
END $$;

-- The same, under the rule's mask.
CREATE OR REPLACE FUNCTION outbox.shown_sql(source text, c outbox.table_column, rule jsonb) RETURNS text LANGUAGE plpgsql STABLE AS $body$
BEGIN
    RETURN CASE rule -> 'mask' ->> c.name
           WHEN 'null' THEN 'NULL::text'
           WHEN 'redact' THEN format($$CASE WHEN num_nulls(%s) = 0 THEN '[redacted]' END$$, outbox.field_sql(source, c))
           WHEN 'sha256' THEN format('outbox.salted_hash(to_json(%s))', outbox.value_sql(source, c, '{}'))
           ELSE outbox.value_sql(source, c, rule) END;
END $body$;

CREATE OR REPLACE FUNCTION outbox.json_sql(source text, c outbox.table_column, rule jsonb) RETURNS text LANGUAGE plpgsql STABLE AS $body$
BEGIN
    RETURN format($$coalesce(to_json(%s)::text, 'null')$$, outbox.shown_sql(source, c, rule));
END $body$;

CREATE OR REPLACE FUNCTION outbox.unquoted(value json) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN CASE json_typeof(value) WHEN 'string' THEN value #>> '{}' ELSE value::text END;
END $$;

-- For the usual types of keys, a cast to text costs less than the general way, and gives the same.
CREATE OR REPLACE FUNCTION outbox.casts_plainly(c outbox.table_column) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN c.base_type::regtype::text IN ('smallint', 'integer', 'bigint', 'uuid', 'text', 'character varying');
END $$;

-- The value as in JSON, without quotes.
CREATE OR REPLACE FUNCTION outbox.text_sql(source text, c outbox.table_column) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN format(CASE WHEN outbox.casts_plainly(c) THEN '%s::text' ELSE 'outbox.unquoted(to_json(%s))' END,
                  outbox.value_sql(source, c, '{}'));
END $$;

-- One column gives its text, and several give a JSON array.
CREATE OR REPLACE FUNCTION outbox.key_sql(source text, t outbox.tracking, key text) RETURNS text LANGUAGE plpgsql STABLE AS $body$
BEGIN
    RETURN (SELECT CASE count(*) WHEN 0 THEN 'NULL' WHEN 1 THEN min(outbox.text_sql(source, c))
                        ELSE format($$'[' || %s || ']'$$, string_agg(outbox.json_sql(source, c, '{}'), $$ || ',' || $$)) END
              FROM outbox.columns_in(t, key) AS c);
END $body$;

CREATE OR REPLACE FUNCTION outbox.entity_id_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format(CASE count(*) WHEN 1 THEN 'coalesce(%2$s, %3$s)' ELSE 'CASE WHEN num_nulls(%s) = 0 THEN %s ELSE %s END' END,
                      string_agg(outbox.field_sql(source, c), ', '), outbox.key_sql(source, t, 'entity_id'),
                      format($$outbox.fail('not_null_violation', %L, %L)$$,
                             format('column "%s" is null, but identifies the row in its event', string_agg(name, '" or "')),
                             'Make the column NOT NULL, or give the rule another "entity_id".'))
          FROM outbox.columns_in(t, 'entity_id') AS c HAVING count(*) > 0);

-- Values are compared in their stored form, so 1.0 and 1.00 differ. For the listed types, an operator does that at less cost.
CREATE OR REPLACE FUNCTION outbox.changed_sql(old_row text, new_row text, c outbox.table_column) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN format(CASE WHEN c.type::regtype::text IN ('smallint', 'integer', 'bigint', 'boolean', 'uuid', 'date',
                                                      'timestamp with time zone', 'timestamp without time zone')
                       THEN '%s IS DISTINCT FROM %s'
                       WHEN c.type::regtype::text IN ('text', 'character varying') THEN '%s IS DISTINCT FROM %s COLLATE "C"'
                       ELSE 'record_image_ne(ROW(%s), ROW(%s))' END, outbox.field_sql(old_row, c), outbox.field_sql(new_row, c));
END $$;

-- The row's state: 0 is live, 2 is soft-deleted, and 1 is a value such as 'infinity' or -1, which could mean either.
-- An update that raises the state is a delete. In state 2, the row counts as gone.
CREATE OR REPLACE FUNCTION outbox.state_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN coalesce((
    SELECT format('CASE WHEN num_nulls(%1$s) = 1 THEN 0 ' || CASE
               WHEN type_name = 'boolean' THEN 'WHEN %1$s THEN %2$s ELSE 0 END'
               WHEN outbox.is_number(base_type)
               THEN $$WHEN %1$s = 0 THEN 0 WHEN %1$s > 0 AND %1$s::text <> 'NaN' THEN %2$s ELSE 1 END$$
               WHEN type_name IN ('date', 'timestamp with time zone', 'timestamp without time zone')
               THEN $$WHEN %1$s > date '1970-01-02' AND %1$s < current_date + 3653 THEN %2$s ELSE 1 END$$
               WHEN type_name = 'uuid' THEN $$WHEN %1$s <> '00000000-0000-0000-0000-000000000000' THEN %2$s ELSE 1 END$$
               ELSE 'ELSE 1 END' END, outbox.field_sql(source, c), CASE WHEN starts_live THEN 2 ELSE 1 END)
      FROM outbox.columns_in(t, 'soft_delete') AS c, format_type(base_type, NULL) AS type_name), '0');

-- The values of these columns as an array of texts.
CREATE OR REPLACE FUNCTION outbox.texts_sql(source text, columns outbox.table_column[]) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('ARRAY[%s]::text[]', string_agg(format(
                   CASE WHEN outbox.casts_plainly(c) THEN '%s::text' ELSE 'CASE WHEN num_nulls(%1$s) = 0 THEN concat(%1$s) END' END,
                   outbox.field_sql(source, c)), ', '))
          FROM unnest(columns) AS c);

-- The opposite of texts_sql(): a subquery with these columns.
CREATE OR REPLACE FUNCTION outbox.typed_sql(texts text, columns outbox.table_column[], t outbox.tracking) RETURNS text LANGUAGE sql
RETURN (SELECT format('(SELECT %s)', string_agg(format('%s[%s]::%s %s AS %s', texts, ordinality, format_type(base_type, -1),
                                                       'COLLATE ' || nullif(attcollation, 0)::regcollation, outbox.quoted(name)), ', '))
          FROM unnest(columns) WITH ORDINALITY
          LEFT JOIN pg_attribute ON attrelid = (SELECT outbox.table_with(t.table_identity)) AND attnum = number);

-- Its value can be null, which counts as false.
CREATE OR REPLACE FUNCTION outbox.condition_sql(source text, t outbox.tracking) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    condition CONSTANT jsonb := t.expressions -> 'condition';
    inputs outbox.table_column[];
BEGIN
    IF condition IS NULL THEN
        RETURN 'true';
    ELSIF NOT condition ? 'calls' THEN
        RETURN format('(%s)', outbox.expression_sql(condition, jsonb_build_object('', source || '.%s')));
    END IF;
    inputs := ARRAY(SELECT c FROM unnest(t.columns) AS c WHERE name = ANY (outbox.row_columns_in(jsonb_build_object('', condition))));
    RETURN format('outbox.evaluate(%L, %L, NULL::boolean, %s, NULL)', condition -> 'calls',
                  format('SELECT %s AS value FROM %s AS outbox_new', outbox.expression_sql(condition, '{"": "outbox_new.%s"}'),
                         outbox.typed_sql('$1', inputs, t)), outbox.texts_sql(source, inputs));
END $$;

CREATE OR REPLACE FUNCTION outbox.watched_columns(t outbox.tracking) RETURNS SETOF outbox.table_column LANGUAGE sql STABLE AS $$
    SELECT c FROM unnest(t.columns) AS c
     WHERE CASE WHEN t.rule -> 'watch' IN ('null', '[]')
                THEN outbox.is_published(t.rule, name) AND NOT jsonb_exists(t.rule -> 'ignore', name)
                ELSE jsonb_exists(t.rule -> 'watch', name) END
$$;

CREATE OR REPLACE FUNCTION outbox.is_news_sql(old_row text, new_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT coalesce(string_agg(outbox.changed_sql(old_row, new_row, c), ' OR '), 'false') FROM outbox.watched_columns(t) AS c);

-- The members of a JSON object or array, of which the null ones are left out. concat_ws() would take only 100.
CREATE OR REPLACE FUNCTION outbox.members_sql(members text[]) RETURNS text LANGUAGE sql STABLE
RETURN format($$array_to_string(ARRAY[%s]::text[], ',')$$, array_to_string(members, E',\n                '));

CREATE OR REPLACE FUNCTION outbox.previous_sql(old_row text, new_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN outbox.members_sql(ARRAY(
    SELECT format('CASE WHEN %s THEN %L || %s END', outbox.changed_sql(old_row, new_row, c), to_json(name)::text || ':',
                  outbox.json_sql(old_row, c, t.rule))
      FROM outbox.published_columns(t) AS c));

CREATE OR REPLACE FUNCTION outbox.excluded_changes_sql(old_row text, new_row text, t outbox.tracking) RETURNS text
    LANGUAGE sql STABLE
RETURN outbox.members_sql(ARRAY(
    SELECT format('CASE WHEN %s THEN %L END', outbox.changed_sql(old_row, new_row, c), to_json(name))
      FROM outbox.columns_in(t, 'watch') AS c WHERE NOT outbox.is_published(t.rule, name)));

-- A query whose row is the payload. Joining texts instead would mean parsing the whole row again.
CREATE OR REPLACE FUNCTION outbox.payload_sql(operation text, source text, old_row text, t outbox.tracking) RETURNS text
    LANGUAGE sql STABLE
RETURN format('SELECT data.*::record AS data, (%s)::json AS previous_attributes%s FROM (SELECT %s) AS data',
    CASE operation WHEN 'UPDATE' THEN format($$'{' || %s || '}'$$, outbox.previous_sql(old_row, source, t)) ELSE $$'{}'$$ END,
    CASE WHEN operation = 'UPDATE' AND jsonb_exists(t.rule, 'excluded_changes')
         THEN format($$, ('[' || %s || ']')::json AS excluded_changes$$, outbox.excluded_changes_sql(old_row, source, t)) END,
    (SELECT string_agg(format('%s AS %I', outbox.shown_sql(source, c, t.rule), name), ', ') FROM outbox.published_columns(t) AS c));

-- A write must not fail because a setting holds no JSON.
CREATE OR REPLACE FUNCTION outbox.member_of(value text, member text) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN value::json ->> member;
EXCEPTION WHEN data_exception OR statement_too_complex THEN
    RETURN NULL;
END $$;

-- The first of the settings that is neither empty nor a JSON object. LIKE spares the usual value a regular expression.
CREATE OR REPLACE FUNCTION outbox.setting_sql(settings jsonb, otherwise text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('coalesce(%s%s)', string_agg(format(
                   $$CASE WHEN %1$s LIKE '%%{%%' AND %1$s ~ '^[[:space:]]*[{][[:space:]]*["}]' THEN NULL ELSE nullif(%1$s, '') END, $$,
                   value), ''), otherwise)
          FROM unnest(outbox.names_in(settings)) AS entry, outbox.parts_of_setting(entry),
               format(CASE WHEN member IS NULL THEN 'current_setting(%L, true)' ELSE 'outbox.member_of(current_setting(%L, true), %L)' END,
                      name, member) AS value);

CREATE OR REPLACE FUNCTION outbox.initiator_type_sql(rule jsonb) RETURNS text LANGUAGE sql STABLE
RETURN outbox.setting_sql(rule -> 'initiator_type_setting', $$'USER'$$);

CREATE OR REPLACE FUNCTION outbox.is_anonymous(initiator_type text) RETURNS boolean LANGUAGE sql STABLE
RETURN initiator_type <> 'USER' AND current_setting('outbox.initiator_anonymous', true) ~* '^(on|1|t|tru?|true|ye?|yes)$';

CREATE OR REPLACE FUNCTION outbox.initiator_id_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN outbox.setting_sql(t.rule -> 'initiator_id_setting', coalesce((
    SELECT format('CASE WHEN outbox.is_anonymous(%s) THEN NULL ELSE coalesce(%s) END', outbox.initiator_type_sql(t.rule),
                  string_agg(outbox.text_sql(source, c), ', '))
      FROM outbox.columns_in(t, 'initiator_id') AS c HAVING count(*) > 0), 'NULL'));

CREATE OR REPLACE FUNCTION outbox.type_sql(rule jsonb, operation text) RETURNS text LANGUAGE sql STABLE
RETURN quote_nullable((rule ->> 'prefix') || '.' || (rule -> 'verbs' ->> lower(operation)));

-- Whether an UPDATE takes the row from a workspace or project ("key") to another. Null if the rule has none.
CREATE OR REPLACE FUNCTION outbox.leaves_sql(old_row text, new_row text, t outbox.tracking, key text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format('(%s)', outbox.changed_sql(old_row, new_row, c)) FROM outbox.columns_in(t, key) AS c);

CREATE OR REPLACE FUNCTION outbox.tenants_of(rule jsonb) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE WHEN rule -> 'workspace_id' <> 'null' THEN CASE WHEN rule -> 'project_id' <> 'null' THEN 'both' ELSE 'workspace' END
            WHEN rule -> 'project_id' <> 'null' THEN 'project' END;

-- Whether the former tenant of a row can be told that it is gone.
CREATE OR REPLACE FUNCTION outbox.reports_removals(rule jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN rule -> 'entity_id' <> 'null' AND rule #> '{verbs,delete}' NOT IN ('null', rule #> '{verbs,insert}', rule #> '{verbs,update}');

-- Its value is null if the change makes no event. Only an event can tell the former tenant, so a move always makes one.
CREATE OR REPLACE FUNCTION outbox.event_type_sql(operation text, old_row text, new_row text, t outbox.tracking) RETURNS text
    LANGUAGE sql STABLE
RETURN CASE
    WHEN outbox.captures_nothing(t.rule) THEN 'NULL'
    -- Without a key and without data, the event of a row would look like that of a TRUNCATE.
    WHEN t.rule -> 'entity_id' = 'null' AND NOT EXISTS (SELECT FROM outbox.published_columns(t)) THEN 'NULL'
    WHEN operation = 'UPDATE'
    THEN format('CASE WHEN %s > %s THEN %s%s WHEN %s THEN %s END', outbox.state_sql(new_row, t), outbox.state_sql(old_row, t),
                outbox.type_sql(t.rule, 'DELETE'),
                (SELECT ' WHEN ' || string_agg(outbox.leaves_sql(old_row, new_row, t, key), ' OR ')
                        || format(' THEN coalesce(%s, %s)', outbox.type_sql(t.rule, 'UPDATE'), outbox.type_sql(t.rule, 'INSERT'))
                   FROM unnest('{workspace_id, project_id}'::text[]) AS key WHERE outbox.reports_removals(t.rule)),
                outbox.is_news_sql(old_row, new_row, t), outbox.type_sql(t.rule, 'UPDATE'))
    ELSE (SELECT format('CASE WHEN %s < 2 AND %s THEN %s END', outbox.state_sql(source, t), outbox.condition_sql(source, t),
                        outbox.type_sql(t.rule, replace(operation, 'LEAVE', 'DELETE')))
            FROM (VALUES (CASE operation WHEN 'INSERT' THEN new_row ELSE old_row END)) AS changed (source)) END;

-- Whether an UPDATE counts as the DELETE of its old row and the INSERT of its new one, because one of them is outside the
-- condition, or the old row was soft-deleted or had another key.
-- Two rows can swap a deferrable key, and the second delete would then remove the first row from a copy.
-- If the rule reports no inserts, a restore stays an update.
CREATE OR REPLACE FUNCTION outbox.is_replacement_sql(old_row text, new_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT concat_ws(' OR ', outbox.state_sql(old_row, t) || ' = 2'
                                 || CASE t.rule #> '{verbs,insert}' WHEN 'null' THEN format(' AND %s = 2', outbox.state_sql(new_row, t))
                                         ELSE '' END,
                         format('(%s AND %s) IS NOT TRUE', outbox.condition_sql(old_row, t), outbox.condition_sql(new_row, t)),
                         string_agg(outbox.changed_sql(old_row, new_row, c), ' OR '))
          FROM outbox.columns_in(t, 'entity_id') AS c
         WHERE t.rule #> '{verbs,insert}' <> 'null' AND t.rule #> '{verbs,delete}' <> 'null' AND t.has_immediate_key);

-- The FROM items for the rows that EXECUTE gets as parameters. With ($1).column instead, the planner would copy the whole row
-- for each column. A function in FROM, such as unnest(), would return null for a default that is newer than the stored row.
CREATE OR REPLACE FUNCTION outbox.rows_sql(operation text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT string_agg(format('(SELECT (whole).* FROM (SELECT %s AS whole OFFSET 0) AS given OFFSET 0) AS %s',
                                 parameter, name), ', ')
          FROM (VALUES ('$1', 'old_row', 'INSERT'), ('$2', 'new_row', 'DELETE')) AS r (parameter, name, absent_in)
         WHERE operation <> absent_in);

-- "rows" is the FROM items that provide the rows, if any. The rule fills all columns but the first ones.
CREATE OR REPLACE FUNCTION outbox.insert_from_sql(operation text, old_row text, new_row text, rows text, first_columns text,
                                                  first_values text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format($$
            INSERT INTO outbox.sql_edition_event (%s, entity_type, schema_version, entity_id, ordering_key,
                                                  workspace_id, project_id, initiator_id, initiator_type, payload)
            SELECT %s, outbox.fitted(row_to_json(payload.*), %L)
              FROM %s(%s) AS payload$$,
           first_columns,
           concat_ws(E',\n                ', first_values,
                     quote_literal(t.rule ->> 'entity'), quote_nullable(t.rule ->> 'schema_version'),
                     coalesce(outbox.entity_id_sql(source, t), 'NULL'), outbox.key_sql(source, t, 'ordering_key'),
                     outbox.key_sql(source, t, 'workspace_id'), outbox.key_sql(source, t, 'project_id'),
                     outbox.initiator_id_sql(CASE operation WHEN 'DELETE' THEN old_row ELSE new_row END, t),
                     outbox.initiator_type_sql(t.rule)),
           outbox.names_in(t.rule -> 'entity_id'), rows || ', LATERAL ', outbox.payload_sql(operation, source, old_row, t))
          FROM (VALUES (CASE WHEN operation IN ('DELETE', 'LEAVE') THEN old_row ELSE new_row END)) AS changed (source));

-- The fields of the event that tells a row's former tenant that it is gone, as in src/log/header_names.hpp.
CREATE OR REPLACE FUNCTION outbox.removal_headers(event_type text, entity_id text, ordering_key text, workspace_id text,
                                                  project_id text, identity text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'outbox-former-event-type', event_type, 'outbox-former-entity-id', entity_id, 'outbox-former-ordering-key', ordering_key,
        'outbox-former-workspace-id', workspace_id, 'outbox-former-project-id', project_id,
        'outbox-former-payload', '{"data":{' || identity || '},"previous_attributes":{}}'));
END $$;

CREATE OR REPLACE FUNCTION outbox.object_members_sql(source text, columns outbox.table_column[], rule jsonb) RETURNS text
    LANGUAGE sql STABLE
RETURN (SELECT coalesce(string_agg(format('%L || %s', to_json(name)::text || ':', outbox.json_sql(source, c, rule)), $$ || ',' || $$),
                        $$''$$)
          FROM unnest(columns) AS c);

-- The members of a row's key.
CREATE OR REPLACE FUNCTION outbox.identity_sql(source text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN outbox.object_members_sql(source, ARRAY(SELECT outbox.columns_in(t, 'entity_id')), t.rule);

CREATE OR REPLACE FUNCTION outbox.removal_sql(old_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN format('outbox.removal_headers(%s, %s, %s, %s, %s, %s)', outbox.type_sql(t.rule, 'DELETE'),
              outbox.key_sql(old_row, t, 'entity_id'), outbox.key_sql(old_row, t, 'ordering_key'),
              outbox.key_sql(old_row, t, 'workspace_id'), outbox.key_sql(old_row, t, 'project_id'), outbox.identity_sql(old_row, t));

-- The headers of an UPDATE, which tell the second server that the old values belong to another tenant. Null without tenants.
CREATE OR REPLACE FUNCTION outbox.moved_sql(old_row text, new_row text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT format($$CASE WHEN %1$s OR %2$s THEN jsonb_build_object(
                            'outbox-moved', CASE WHEN NOT %2$s THEN 'workspace' WHEN NOT %1$s THEN 'project' ELSE 'both' END)%3$s END$$,
                      coalesce(workspace, 'false'), coalesce(project, 'false'),
                      CASE WHEN outbox.reports_removals(t.rule) THEN ' || ' || outbox.removal_sql(old_row, t) END)
          FROM outbox.leaves_sql(old_row, new_row, t, 'workspace_id') AS workspace,
               outbox.leaves_sql(old_row, new_row, t, 'project_id') AS project
         WHERE coalesce(workspace, project) IS NOT NULL);

-- "first_values" is the SQL for id, event_id and event_type.
CREATE OR REPLACE FUNCTION outbox.insert_sql(operation text, old_row text, new_row text, first_values text, t outbox.tracking)
    RETURNS text LANGUAGE sql STABLE
RETURN (SELECT outbox.insert_from_sql(operation, old_row, new_row, CASE WHEN old_row <> 'OLD' THEN outbox.rows_sql(operation) END,
                                      'id, event_id, event_type' || CASE WHEN moved IS NULL THEN '' ELSE ', headers' END,
                                      concat_ws(', ', first_values, moved), t)
          FROM (SELECT CASE WHEN operation IN ('UPDATE', 'LEAVE') THEN outbox.moved_sql(old_row, new_row, t) END) AS m (moved));

