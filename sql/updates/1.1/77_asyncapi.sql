
CREATE FUNCTION outbox.body_schema(options jsonb, event_type text, payload jsonb) RETURNS jsonb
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
COMMENT ON FUNCTION outbox.body_schema IS 'Wraps the schema of a payload in that of the body which a relay with these options sends.';

CREATE FUNCTION outbox.may_publish(relay_id integer, event_type text, entity_type text) RETURNS boolean
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_may_publish';
COMMENT ON FUNCTION outbox.may_publish IS 'Whether some events of this type can pass the filter of the relay. A null entity_type is unknown.';

CREATE FUNCTION outbox.asyncapi(relay text DEFAULT 'default') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH types AS (
        SELECT event_type, entity FROM outbox.captured_types()
         UNION
        SELECT name, NULL FROM (SELECT DISTINCT ON (name) * FROM outbox.schema_history WHERE source = 'emit' ORDER BY name, version DESC) AS h
         WHERE schema IS NOT NULL
    ), messages AS (
        SELECT DISTINCT ON (event_type) event_type, options,
               regexp_replace(event_type, '[^a-zA-Z0-9._-].*', '_' || left(encode(sha256(textsend(event_type)), 'hex'), 8)) AS key,
               replace(replace(coalesce(options ->> 'routing_key', '{event_type}'), '{entity_type}', coalesce(entity, '{}')),
                       '{event_type}', event_type) AS address
          FROM types, outbox.find_relay(asyncapi.relay) AS id LEFT JOIN outbox.relay AS r ON relay_id = id
         WHERE outbox.may_publish(id, event_type, entity)
         ORDER BY event_type, entity
    ), parts AS (
        SELECT coalesce(jsonb_object_agg(key, jsonb_build_object(
                   'address', CASE WHEN address !~ '[{}?#]' THEN address END,
                   'messages', jsonb_build_object(key, jsonb_build_object('name', event_type, 'payload',
                       outbox.body_schema(options, event_type, jsonb_build_object('$ref', '#/components/schemas/' || key)))))), '{}') AS channels,
               coalesce(jsonb_object_agg(key, jsonb_build_object('action', 'send', 'channel', jsonb_build_object('$ref', '#/channels/' || key))),
                        '{}') AS operations,
               coalesce(jsonb_object_agg(key, outbox.embed_schema(outbox.event_schema(event_type), '/components/schemas/' || key)), '{}') AS schemas
          FROM messages
    )
    SELECT jsonb_build_object(
               'asyncapi', '3.0.0', 'defaultContentType', 'application/json',
               'info', jsonb_build_object('title', format('Events of relay %s', relay),
                                          'version', left(encode(sha256(textsend(parts::text)), 'hex'), 12)),
               'channels', channels, 'operations', operations, 'components', jsonb_build_object('schemas', schemas))
      FROM parts WHERE outbox.find_relay(relay) IS NOT NULL
$$;
COMMENT ON FUNCTION outbox.asyncapi IS 'Returns an AsyncAPI 3 document of the captured and registered event types that a relay publishes.';

REVOKE ALL ON FUNCTION outbox.body_schema, outbox.asyncapi, outbox.may_publish FROM PUBLIC;
