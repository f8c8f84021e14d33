
CREATE FUNCTION outbox.capture_list() RETURNS trigger
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_capture_list';
COMMENT ON FUNCTION outbox.capture_list IS
    'Trigger function that outbox.track() puts on the table of a list. Reports a changed row as a change of its entity.';
-- A new partition gets its copy of a trigger only from a role that may execute the function.
GRANT EXECUTE ON FUNCTION outbox.capture_list TO PUBLIC;

CREATE OR REPLACE FUNCTION outbox.payload_schema(target regclass) RETURNS jsonb
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH columns AS (
        SELECT part, name, outbox.value_schema(type, nullable, style) AS schema FROM outbox.payload_columns(target)
    ), lists AS (
        SELECT substring(part FROM ' of (.*)') AS name,
               CASE WHEN part LIKE 'item%' THEN jsonb_agg(schema) -> 0
                    ELSE jsonb_build_object('type', 'object', 'required', jsonb_agg(name ORDER BY name COLLATE "C"),
                                            'properties', jsonb_object_agg(name, schema)) END AS item
          FROM columns WHERE part NOT IN ('data', 'previous_attributes') GROUP BY part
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
                   'previous_attributes', jsonb_build_object('type', 'object', 'properties', coalesce(previous, '{}'))),
               'if', '{"required": ["truncated"]}'::jsonb,
               'else', jsonb_set('{"properties": {"data": {"type": "object"}}}', '{properties, data, required}', coalesce(names, '[]')))
      FROM (SELECT jsonb_object_agg(name, schema) FILTER (WHERE part = 'data'), jsonb_object_agg(name, schema) FILTER (WHERE part <> 'data'),
                   jsonb_agg(name ORDER BY name COLLATE "C") FILTER (WHERE part = 'data')
              FROM members) AS parts (data, previous, names)
$$;
