
-- The AsyncAPI document of a relay.

CREATE OR REPLACE FUNCTION outbox.tuples_in_draft_07(schema jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF strpos(schema::text, '"prefixItems": [') = 0 THEN
        RETURN schema;
    ELSIF jsonb_typeof(schema) = 'array' THEN
        RETURN (SELECT jsonb_agg(outbox.tuples_in_draft_07(value) ORDER BY ordinality) FROM jsonb_array_elements(schema) WITH ORDINALITY);
    END IF;
    RETURN (SELECT jsonb_object_agg(CASE WHEN jsonb_typeof(schema -> 'prefixItems') IS DISTINCT FROM 'array' THEN key
                                         WHEN key = 'prefixItems' THEN 'items' WHEN key = 'items' THEN 'additionalItems' ELSE key END,
                                    outbox.tuples_in_draft_07(value))
              FROM jsonb_each(schema));
END
$$;
COMMENT ON FUNCTION outbox.tuples_in_draft_07 IS
    'Internal. Rewrites prefixItems, beside which draft-07 would apply "items" to every item.';

CREATE OR REPLACE FUNCTION outbox.embed_schema(schema jsonb, pointer text) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    -- OpenAPI's discriminator is an object, which AsyncAPI refuses.
    SELECT regexp_replace(regexp_replace((outbox.tuples_in_draft_07(schema) - '{$schema, $id}'::text[])::text,
                                         '"[$]ref": "#(?=[/"])', '"$ref": "#' || pointer, 'g'),
                          '"discriminator(?=": [{]"(mapping|propertyName)")', '"x-discriminator', 'g')::jsonb
$$;
COMMENT ON FUNCTION outbox.embed_schema IS 'Internal. Adjusts the references of a schema to its place in a larger document.';

CREATE OR REPLACE FUNCTION outbox.any_schema_of(schemas jsonb) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE jsonb_array_length(schemas) WHEN 1 THEN schemas -> 0 ELSE (
        SELECT jsonb_build_object('$schema', 'http://json-schema.org/draft-07/schema#',
                                  'anyOf', jsonb_agg(outbox.embed_schema(value, '/anyOf/' || ordinality - 1) ORDER BY ordinality))
          FROM jsonb_array_elements(schemas) WITH ORDINALITY) END
$$;
COMMENT ON FUNCTION outbox.any_schema_of IS 'Internal. Combines an array of schemas into one.';

CREATE OR REPLACE FUNCTION outbox.body_schema(options jsonb, event_type text, payload jsonb) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE replace(lower(btrim(options ->> 'body')), '_', '-')
           WHEN 'payload' THEN payload
           WHEN 'cloudevents-binary' THEN payload
           WHEN 'cloudevents' THEN '{"type": "object", "required": ["specversion", "id", "source", "type", "data"]}'
                || jsonb_build_object('properties', jsonb_build_object('type', type, 'data', payload))
           WHEN 'batch' THEN jsonb_build_object('type', 'array', 'contains', envelope)
           WHEN 'celery' THEN jsonb_build_object('type', 'array', 'contains', CASE WHEN options ? 'task_keyword'
                THEN jsonb_build_object('type', 'object', 'minProperties', 1, 'additionalProperties', envelope)
                ELSE jsonb_build_object('type', 'array', 'contains', envelope) END)
           ELSE envelope END
      FROM jsonb_build_object('const', event_type) AS type,
           LATERAL (SELECT jsonb_build_object('event_type', type, 'payload', payload) || jsonb_object_agg(name, schema)
                      FROM (SELECT unnest('{version, id, event_id, initiator_type, transaction_id, created_at}'::text[]), '{"type": "string"}'::jsonb
                            UNION ALL
                            SELECT unnest('{entity_type, entity_id, workspace_id, project_id, initiator_id, schema_version}'::text[]),
                                   '{"type": ["string", "null"]}') AS f (name, schema)) AS e (fields),
           jsonb_build_object('type', 'object', 'properties', fields, 'required', ARRAY(SELECT jsonb_object_keys(fields))) AS envelope
$$;
COMMENT ON FUNCTION outbox.body_schema IS
    'Internal. Wraps the schema of a payload in that of the body which a relay with these options sends.';

CREATE OR REPLACE FUNCTION outbox.schema_or_warning(target regclass) RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN outbox.payload_schema(target);
EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception OR invalid_schema_name THEN
    RAISE WARNING 'the events of table % are not described', target USING ERRCODE = SQLSTATE,
          DETAIL = format('Its rule does not compile (SQLSTATE %s).', SQLSTATE),
          HINT = 'outbox.alter_rule() shows the error to the table''s owner.';
    RETURN '{"type": "object", "description": "The rule of this table is broken."}';
END
$$;
COMMENT ON FUNCTION outbox.schema_or_warning IS
    'Internal. Returns outbox.payload_schema(), or a schema of any object if the rule is broken.';

CREATE OR REPLACE FUNCTION outbox.may_publish(relay_id integer, event_type text, entity_type text) RETURNS boolean
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_may_publish';
COMMENT ON FUNCTION outbox.may_publish IS
    'Internal. Whether some events of this type can pass the filter of the relay. A null entity_type is unknown.';

CREATE OR REPLACE FUNCTION outbox.routing_key_of(relay_id integer) RETURNS text
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_routing_key_of';
COMMENT ON FUNCTION outbox.routing_key_of IS 'Internal. Returns the template of the relay''s routing key, or its default.';

CREATE OR REPLACE FUNCTION outbox.asyncapi(relay text DEFAULT 'default') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH destination AS MATERIALIZED (
        -- Only a broker has addresses. Each webhook chooses its own body.
        SELECT id, CASE WHEN kind = 'broker' THEN outbox.routing_key_of(id) END AS template,
               CASE kind WHEN 'webhooks' THEN ARRAY(SELECT DISTINCT jsonb_build_object('body', lower(btrim(w.options ->> 'body')), 'transform', w.options -> 'transform')
                                                  FROM outbox.webhook AS w)
                         ELSE ARRAY[coalesce(options, '{}')] END AS formats
          FROM outbox.find_relay(asyncapi.relay) AS id LEFT JOIN outbox.relay ON relay_id = id, outbox.relay_kind(coalesce(options, '{}')) AS kind
    ), captured AS MATERIALIZED (
        SELECT c.* FROM outbox.captured_types() AS c, destination WHERE outbox.may_publish(id, event_type, entity)
    ), tables AS MATERIALIZED (
        SELECT target, outbox.schema_or_warning(target) AS schema,
               (SELECT rule -> 'entity_id' FROM outbox.rules AS r WHERE r.target = captured.target LIMIT 1) AS key
          FROM captured GROUP BY target
    ), sources AS (
        SELECT event_type, entity, outbox.published_schema(schema, operation, key) AS schema FROM captured JOIN tables USING (target)
         UNION ALL
        SELECT name, NULL, schema
          FROM (SELECT DISTINCT ON (name) * FROM outbox.schema_history WHERE source = 'emit' ORDER BY name, version DESC) AS newest, destination
         WHERE schema IS NOT NULL AND outbox.may_publish(id, name, NULL)
    ), types AS (
        SELECT event_type, outbox.any_schema_of(jsonb_agg(DISTINCT schema)) AS schema,
               regexp_replace(event_type, '[^a-zA-Z0-9._-].*', '_' || left(encode(sha256(textsend(event_type)), 'hex'), 8)) AS key,
               CASE WHEN min(address) = max(address) AND min(address) !~ '[{}?#]' THEN min(address) END AS address
          FROM sources, destination,
               replace(replace(template, '{entity_type}', coalesce(entity, '{}')), '{event_type}', event_type) AS address
         GROUP BY event_type
    ), messages AS (
        SELECT types.*, jsonb_strip_nulls(jsonb_build_object('name', event_type, 'contentType', content_type))
                        || jsonb_build_object('payload', CASE WHEN bodies -> 1 IS NULL THEN coalesce(bodies -> 0, '{}')
                                                              ELSE jsonb_build_object('anyOf', bodies) END) AS message
          FROM types, destination, LATERAL (
               -- A transform can return anything.
               SELECT jsonb_agg(DISTINCT CASE WHEN options ->> 'transform' IS NOT NULL THEN '{}'
                                              ELSE outbox.body_schema(options, event_type, jsonb_build_object('$ref', '#/components/schemas/' || key)) END),
                      coalesce(min((SELECT value FROM jsonb_each_text(options -> 'header_templates') AS h WHERE lower(h.key) = 'content-type')),
                               CASE WHEN every(lower(btrim(options ->> 'body')) IS NOT DISTINCT FROM 'cloudevents') THEN 'application/cloudevents+json' END)
                 FROM unnest(formats) AS options) AS b (bodies, content_type)
    ), parts AS (
        SELECT coalesce(jsonb_object_agg(key, jsonb_build_object('address', address, 'messages', jsonb_build_object(key, message))), '{}') AS channels,
               coalesce(jsonb_object_agg(key, jsonb_build_object('action', 'send', 'channel', jsonb_build_object('$ref', '#/channels/' || key))),
                        '{}') AS operations,
               coalesce(jsonb_object_agg(key, outbox.embed_schema(schema, '/components/schemas/' || key)), '{}') AS schemas
          FROM messages
    )
    SELECT jsonb_build_object(
               'asyncapi', '3.0.0', 'defaultContentType', 'application/json',
               'info', jsonb_build_object('title', format('Events of relay %s', relay),
                                          'version', left(encode(sha256(textsend(parts::text)), 'hex'), 12)),
               'channels', channels, 'operations', operations, 'components', jsonb_build_object('schemas', schemas))
      FROM parts WHERE outbox.find_relay(relay) IS NOT NULL
$$;
COMMENT ON FUNCTION outbox.asyncapi IS
    'Returns an AsyncAPI 3 document of the captured and registered event types that a relay publishes.';
