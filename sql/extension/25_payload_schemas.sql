
-- The JSON Schemas of captured events.

CREATE OR REPLACE FUNCTION outbox.payload_columns(target regclass) RETURNS TABLE (part text, name text, type regtype, nullable boolean, style text)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_payload_columns';
COMMENT ON FUNCTION outbox.payload_columns IS
    'Internal. Returns the members of data, previous_attributes and excluded_changes under the rule of a table.';

CREATE OR REPLACE FUNCTION outbox.value_schema(type regtype, nullable boolean DEFAULT true, style text DEFAULT 'plain') RETURNS jsonb
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t pg_type := (SELECT p FROM pg_type AS p WHERE oid = type);
    schema jsonb;
BEGIN
    IF t.typtype = 'd' THEN
        RETURN outbox.value_schema(t.typbasetype, nullable, style);
    END IF;
    schema := CASE
        WHEN style = 'null' THEN '{"type": "null", "description": "masked"}'
        WHEN style = 'redact' THEN '{"type": "string", "description": "redacted"}'
        WHEN style = 'sha256' THEN '{"type": "string", "description": "sha256"}'
        WHEN style = 'string' AND type = ANY ('{int8, numeric}'::regtype[]) THEN '{"type": "string", "description": "numeric string"}'
        WHEN type = 'bool'::regtype THEN '{"type": "boolean"}'
        WHEN type = ANY ('{int2, int4, int8}'::regtype[]) THEN '{"type": "integer"}'
        WHEN type = ANY ('{float4, float8, numeric}'::regtype[]) THEN '{"type": ["number", "string"], "pattern": "^(NaN|-?Infinity)$"}'
        WHEN type = 'uuid'::regtype THEN '{"type": "string", "format": "uuid"}'
        WHEN type = ANY ('{date, timestamptz}'::regtype[]) THEN jsonb_build_object(
            'type', 'string', 'description', type::text,
            'anyOf', jsonb_build_array(jsonb_build_object('format', CASE t.typname WHEN 'date' THEN 'date' ELSE 'date-time' END),
                                       '{"pattern": "^-?infinity$| BC$|^[0-9]{5,}-"}'::jsonb))
        -- PostgreSQL does not enforce the number of dimensions.
        WHEN t.typsubscript = 'array_subscript_handler'::regproc THEN jsonb_build_object(
            'type', 'array', 'items', jsonb_build_object('anyOf', jsonb_build_array(outbox.value_schema(t.typelem, true, style), '{"type": "array"}'::jsonb)))
        WHEN t.typtype = 'c' OR type = 'record'::regtype THEN (
            SELECT jsonb_build_object('type', 'object', 'required', coalesce(jsonb_agg(attname ORDER BY attname), '[]'),
                                      'properties', coalesce(jsonb_object_agg(attname, outbox.value_schema(atttypid, true, style)), '{}'))
              FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped)
        WHEN type = 'json'::regtype OR EXISTS (SELECT FROM pg_cast WHERE castsource = type AND casttarget = 'json'::regtype) THEN '{}'
        WHEN t.typtype = 'e' THEN jsonb_build_object('type', 'string', 'enum', to_jsonb(
            ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = type ORDER BY enumsortorder) || CASE WHEN nullable THEN '{NULL}'::name[] END))
        WHEN t.typcategory = 'S' THEN '{"type": "string"}'
        ELSE jsonb_build_object('type', 'string', 'description', t.typname) END;
    RETURN CASE WHEN nullable AND schema -> 'type' <> '"null"' THEN jsonb_set(schema, '{type}', (schema -> 'type') || '["null"]') ELSE schema END;
END
$$;
COMMENT ON FUNCTION outbox.value_schema IS 'Internal. Returns the JSON Schema of a captured value of this type.';

CREATE OR REPLACE FUNCTION outbox.payload_schema(target regclass) RETURNS jsonb
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH columns AS (
        SELECT part, name, outbox.value_schema(type, nullable, style) AS schema FROM outbox.payload_columns(target)
    ), lists AS (
        SELECT substring(part FROM ' of (.*)') AS name,
               CASE WHEN part LIKE 'item%' THEN jsonb_agg(schema) -> 0
                    ELSE jsonb_build_object('type', 'object', 'required', jsonb_agg(name ORDER BY name COLLATE "C"),
                                            'properties', jsonb_object_agg(name, schema)) END AS item
          FROM columns WHERE part NOT IN ('data', 'previous_attributes', 'excluded_changes') GROUP BY part
    ), members AS (
        SELECT * FROM columns WHERE part IN ('data', 'previous_attributes')
        UNION ALL
        SELECT part, name, jsonb_build_object('type', 'array', 'items', jsonb_build_object('anyOf', jsonb_build_array(item)))
          FROM lists, unnest('{data, previous_attributes}'::text[]) AS part
    )
    SELECT jsonb_build_object(
               '$schema', 'http://json-schema.org/draft-07/schema#', 'type', 'object', 'required', '["data", "previous_attributes"]'::jsonb,
               'properties', '{"truncated": {"const": true}, "size": {"type": "integer"}}' || jsonb_build_object(
                   'data', jsonb_build_object('type', 'object', 'properties', coalesce(data, '{}')),
                   'previous_attributes', jsonb_build_object('type', 'object', 'properties', coalesce(previous, '{}')))
                   || CASE WHEN EXISTS (SELECT FROM columns WHERE part = 'excluded_changes')
                           THEN '{"excluded_changes": {"type": "array", "items": {"type": "string"}}}' ELSE '{}' END::jsonb,
               'if', '{"required": ["truncated"]}'::jsonb,
               'else', jsonb_set('{"properties": {"data": {"type": "object"}}}', '{properties, data, required}', coalesce(names, '[]')))
      FROM (SELECT jsonb_object_agg(name, schema) FILTER (WHERE part = 'data'), jsonb_object_agg(name, schema) FILTER (WHERE part <> 'data'),
                   jsonb_agg(name ORDER BY name COLLATE "C") FILTER (WHERE part = 'data')
              FROM members) AS parts (data, previous, names)
$$;
COMMENT ON FUNCTION outbox.payload_schema IS
    'Internal. Returns the JSON Schema of the row events of a tracked table, in the form that contracts store and compare.';

-- An enum is open, so that an event with a new value is valid for the earlier versions. Generators of types ignore a "type"
-- beside "anyOf".
CREATE OR REPLACE FUNCTION outbox.published_value_schema(schema jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN CASE
        WHEN schema ? 'enum' THEN schema - 'enum' || jsonb_build_object('examples', jsonb_path_query_array(schema, '$.enum[*] ? (@ != null)'))
        WHEN schema ? 'anyOf' THEN schema - 'type' || jsonb_build_object('anyOf',
            (SELECT jsonb_agg(choice || '{"type": "string"}') FROM jsonb_array_elements(schema -> 'anyOf') AS choice)
            || CASE WHEN schema -> 'type' ? 'null' THEN '[{"type": "null"}]' ELSE '[]' END::jsonb)
        WHEN schema #> '{items, anyOf}' IS NOT NULL
        THEN jsonb_set(schema, '{items, anyOf, 0}', outbox.published_value_schema(schema #> '{items, anyOf, 0}'))
        WHEN schema -> 'properties' <> '{}' THEN jsonb_set(schema, '{properties}',
            (SELECT jsonb_object_agg(key, outbox.published_value_schema(value)) FROM jsonb_each(schema -> 'properties')))
        ELSE schema END;
END
$$;
COMMENT ON FUNCTION outbox.published_value_schema IS 'Internal. Does for one value what outbox.published_schema() does.';

-- An event has every field, or it is marked as truncated and has at least the key. Generators of types understand that as
-- "anyOf", but not as "if". The event of a TRUNCATE has no row.
CREATE OR REPLACE FUNCTION outbox.published_schema(stored jsonb, operation text, key jsonb) RETURNS jsonb
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN operation = 'truncate' OR fields IS NULL THEN schema
                ELSE jsonb_set(schema, '{properties}', (schema -> 'properties') || jsonb_build_object(
                         'data', data || jsonb_build_object('required', ARRAY(SELECT name FROM jsonb_array_elements_text(fields) AS name
                                                                               WHERE key ? name)),
                         'truncated', '{"type": "boolean"}'::jsonb, 'omitted', '{"type": "array", "items": {"type": "string"}}'::jsonb))
                     || jsonb_build_object('anyOf', jsonb_build_array(
                            jsonb_build_object('type', 'object', 'required', '["data"]'::jsonb, 'properties', jsonb_build_object(
                                'data', data || jsonb_build_object('required', fields), 'truncated', '{"const": false}'::jsonb)),
                            '{"type": "object", "required": ["truncated"], "properties": {"truncated": {"const": true}}}'::jsonb)) END
      FROM outbox.published_value_schema(stored - '{if, else, x-entity}'::text[]) AS schema,
           LATERAL (SELECT stored #> '{else, properties, data, required}', schema #> '{properties, data}') AS parts (fields, data)
$$;
COMMENT ON FUNCTION outbox.published_schema IS
    'Internal. Turns a result of outbox.payload_schema(), which an earlier release may have stored, into the schema that users get.';

-- This compiles no rule, so it neither locks a table nor fails on a broken rule.
CREATE OR REPLACE FUNCTION outbox.captured_types_of(tracked regclass) RETURNS TABLE (entity text, prefix text, contract text, operation text, event_type text)
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH rules AS MATERIALIZED (SELECT rule, relname::text FROM outbox.rules JOIN pg_class ON oid = target WHERE target = tracked)
    SELECT DISTINCT entity COLLATE "default", prefix COLLATE "default", lower(rule ->> 'contract'), operation, start || '.' || verb COLLATE "default"
      FROM rules, coalesce(rule ->> 'entity', relname) AS entity, coalesce(rule ->> 'prefix', entity) AS prefix,
           jsonb_each_text('{"insert": "created", "update": "updated", "delete": "deleted", "truncate": "truncated", "snapshot": "snapshot"}'
                           || CASE jsonb_typeof(rule -> 'verbs') WHEN 'object' THEN rule -> 'verbs' ELSE '{}' END) AS v (operation, verb),
           LATERAL (SELECT prefix UNION
                    SELECT m[1] FROM regexp_matches(rule ->> 'variant', $re$\m(?:select|then|else)\s+'([^']+)'$re$, 'gi') AS m
                     WHERE operation <> 'truncate') AS p (start)
     WHERE verb IS NOT NULL AND rule IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.captured_types_of IS
    'Internal. Returns the event types of a tracked table, including the constant results of a variant.';

CREATE OR REPLACE FUNCTION outbox.captured_types() RETURNS TABLE (target regclass, entity text, prefix text, contract text, operation text, event_type text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM (SELECT DISTINCT target FROM outbox.rules) AS tracked, outbox.captured_types_of(target)
$$;
COMMENT ON FUNCTION outbox.captured_types IS 'Internal. Returns the event types of all tracked tables.';
