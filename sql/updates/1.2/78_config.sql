
-- One row per entry of the document. A webhook's URL can have secrets anywhere, and so can a command.
CREATE FUNCTION outbox.config_entries() RETURNS TABLE (section text, name text, entry jsonb, secrets jsonb)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET timezone = 'UTC' AS $$
    SELECT 'relays', name, options || CASE WHEN paused THEN jsonb_build_object('paused', coalesce(pause_reason, '')) ELSE '{}' END, '{}'::jsonb
      FROM outbox.relay WHERE outbox.relay_kind(options) <> 'webhooks'
    UNION ALL
    SELECT 'relays', 'default', '{}', '{}'
     WHERE NOT EXISTS (SELECT FROM outbox.dropped_default) AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')
    UNION ALL
    SELECT 'webhooks', name,
           options - 'headers' || CASE WHEN paused_at IS NOT NULL THEN jsonb_build_object('paused', coalesce(pause_reason, ''))
                                       WHEN disabled_at IS NOT NULL THEN '{"paused": "disabled after failures"}' ELSE '{}' END,
           jsonb_build_object('url', url, 'headers', options -> 'headers', 'secret', coalesce(secret_text, 'whsec_' || encode(secret, 'base64')))
           || CASE WHEN old_secret_until > now()
                   THEN jsonb_build_object('old_secret', 'whsec_' || replace(encode(old_secret, 'base64'), E'\n', ''), 'old_secret_until', old_secret_until)
                   ELSE '{}' END
      FROM outbox.webhook LEFT JOIN outbox.webhook_state USING (webhook_id)
    UNION ALL
    SELECT 'inboxes', name, options || CASE WHEN paused_at IS NOT NULL THEN jsonb_build_object('paused', coalesce(pause_reason, '')) ELSE '{}' END, '{}'
      FROM outbox.inbox
    UNION ALL
    SELECT 'schemas', name, schema, '{}'
      FROM (SELECT DISTINCT ON (name) * FROM outbox.schema_history WHERE source = 'emit' ORDER BY name, version DESC) AS newest
     WHERE schema IS NOT NULL
    UNION ALL
    SELECT 'archive', '', options - 'command', options - 'table' FROM outbox.archive
$$;
COMMENT ON FUNCTION outbox.config_entries IS 'Lists the entries of the configuration, each with its secrets apart.';
REVOKE ALL ON FUNCTION outbox.config_entries FROM PUBLIC;

CREATE FUNCTION outbox.export_config(secrets boolean DEFAULT false) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT '{"relays": {}, "webhooks": {}, "inboxes": {}, "schemas": {}, "archive": null}'
           || coalesce(jsonb_object_agg(section, CASE section WHEN 'archive' THEN entries -> '' ELSE entries END), '{}')
      FROM (SELECT section, jsonb_object_agg(name, CASE WHEN $1 THEN entry || e.secrets ELSE entry END) AS entries
              FROM outbox.config_entries() AS e GROUP BY section) AS sections
$$;
COMMENT ON FUNCTION outbox.export_config IS 'Returns the relays, webhooks, inboxes, registered schemas and archive setting as one document for outbox.apply_config().';
REVOKE ALL ON FUNCTION outbox.export_config FROM PUBLIC;
