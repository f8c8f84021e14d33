-- Mirrors Plane's table `webhooks` into outbox.webhooks, now and after every change. The owner of the tables runs this
-- file, after wire_format.sql. Use one transaction: requests begin when it commits.

-- A row becomes one webhook per kind of entity that it subscribes to, because each kind has its own X-Plane-Event.
-- The row subscribes to a kind in the column of that name.
CREATE OR REPLACE FUNCTION plane_webhook_kinds() RETURNS TABLE (kind text, entity text) LANGUAGE sql IMMUTABLE AS $$
    VALUES ('project', 'project'), ('issue', 'workitem'), ('cycle', 'cycle'), ('module', 'module'), ('issue_comment', 'workitem.comment')
$$;

CREATE OR REPLACE FUNCTION plane_webhook_names(row_id uuid) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY(SELECT format('plane/%s/%s', row_id, kind) FROM plane_webhook_kinds())
$$;

CREATE OR REPLACE FUNCTION plane_recent_requests(hook webhooks, names text[]) RETURNS SETOF webhook_logs
    LANGUAGE sql STABLE SET search_path = public, pg_temp AS $$
    SELECT jsonb_populate_record(NULL::webhook_logs, jsonb_build_object(
               'id', md5(concat(name, message_id, extract(epoch FROM finished_at))),
               'workspace_id', hook.workspace_id, 'webhook', hook.id, 'created_at', finished_at, 'updated_at', finished_at,
               'event_type', kind, 'request_method', substring(request_body FROM '"action": "(\w+)"'),
               'request_headers', jsonb_build_object('User-Agent', 'Autopilot', 'X-Plane-Event', kind, 'X-Plane-Delivery', message_id)::text,
               'request_body', request_body, 'response_status', coalesce(status, 500), 'response_headers', '',
               -- Without a status, the response can be an error of the transform, which is not for tenants.
               'response_body', CASE WHEN status IS NULL THEN error ELSE response END,
               'retry_count', row_number() OVER (PARTITION BY name, message_id ORDER BY finished_at) - 1))
      FROM outbox.webhook_attempts, split_part(name, '/', 3) AS kind WHERE name = ANY (names)
$$;

CREATE OR REPLACE FUNCTION plane_mirror_webhook(row_id uuid) RETURNS void LANGUAGE plpgsql SET search_path = public, pg_temp AS $$
DECLARE
    hook CONSTANT webhooks := (SELECT w FROM webhooks AS w WHERE id = row_id AND deleted_at IS NULL);
    -- This reason is no message. plane_deactivate_webhook() sets it as a code, which tells its pauses from an operator's.
    deactivated CONSTANT text[] :=
        ARRAY(SELECT name FROM outbox.webhooks WHERE name = ANY (plane_webhook_names(row_id)) AND pause_reason = 'deactivated');
    kind text;
    entity text;
    wanted boolean;
    webhook_name text;
    options jsonb;
BEGIN
    -- If failures have switched the row off, its events wait until a user switches it on again.
    IF NOT hook.is_active AND deactivated <> '{}' THEN
        RETURN;
    END IF;
    FOR kind, entity IN SELECT * FROM plane_webhook_kinds() LOOP
        wanted := to_jsonb(hook) ->> kind;
        webhook_name := format('plane/%s/%s', row_id, kind);
        options := jsonb_strip_nulls(jsonb_build_object(
            'workspace_id', hook.workspace_id, 'entities', entity, 'secret', nullif(hook.secret_key, ''),
            'transform', 'public.plane_webhook_bodies', 'transform_timeout', '5s', 'signature_header', 'X-Plane-Signature',
            'headers', jsonb_build_object('User-Agent', 'Autopilot', 'X-Plane-Event', kind),
            'header_templates', jsonb_build_object('X-Plane-Delivery', '{delivery_id}')));
        IF NOT EXISTS (SELECT FROM outbox.webhooks WHERE name = webhook_name) THEN
            PERFORM outbox.create_webhook(webhook_name, hook.url, options || '{"timeout": "30s", "log_requests": true}')
              WHERE wanted AND hook.is_active;
        ELSIF wanted AND hook.is_active THEN
            -- Setting the URL also enables a webhook that failures have disabled, and retries its backlog.
            PERFORM outbox.alter_webhook(webhook_name, options || jsonb_build_object('url', hook.url, 'overlap', '0'));
            PERFORM outbox.resume_destination('webhook', webhook_name) WHERE webhook_name = ANY (deactivated);
        ELSE
            INSERT INTO webhook_logs SELECT * FROM plane_recent_requests(hook, ARRAY[webhook_name]) WHERE hook.id IS NOT NULL;
            PERFORM outbox.drop_webhook(webhook_name);
        END IF;
    END LOOP;
EXCEPTION WHEN invalid_parameter_value THEN
    RAISE invalid_parameter_value USING MESSAGE = format('could not mirror webhook %s: %s', row_id, SQLERRM);
END
$$;

-- SECURITY DEFINER makes the tables' owner the role of the transform, also when another role writes the row.
CREATE OR REPLACE FUNCTION plane_webhook_changed() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = public, pg_temp AS $$
BEGIN
    PERFORM plane_mirror_webhook(coalesce(new.id, old.id));
    RETURN NULL;
END
$$;

-- For the task deactivate_webhook. Returns the row only the first time, and not if a user has saved it since.
CREATE OR REPLACE FUNCTION plane_deactivate_webhook(webhook_name text) RETURNS SETOF webhooks
    LANGUAGE plpgsql SET search_path = public, pg_temp AS $$
DECLARE
    row_id CONSTANT uuid := substring(webhook_name FROM '^plane/([-0-9a-f]{36})/');
BEGIN
    PERFORM FROM webhooks WHERE id = row_id AND is_active FOR NO KEY UPDATE;
    IF FOUND AND EXISTS (SELECT FROM outbox.webhooks WHERE name = webhook_name AND state = 'disabled') THEN
        PERFORM outbox.pause_destination('webhook', name, 'deactivated') FROM unnest(plane_webhook_names(row_id)) AS name
          JOIN outbox.webhooks USING (name) WHERE state <> 'paused';
        RETURN QUERY UPDATE webhooks SET is_active = false WHERE id = row_id RETURNING *;
    END IF;
END
$$;

-- For the endpoint webhook-logs. The table has the requests of Plane's own sender, and of webhooks that were switched off.
CREATE OR REPLACE FUNCTION plane_webhook_logs(slug text, row_id uuid) RETURNS SETOF webhook_logs
    LANGUAGE sql STABLE SET search_path = public, pg_temp AS $$
    SELECT log.*
      FROM webhooks AS w JOIN workspaces ON workspaces.id = w.workspace_id,
           LATERAL (SELECT * FROM webhook_logs WHERE webhook = w.id AND deleted_at IS NULL
                    UNION ALL
                    SELECT * FROM plane_recent_requests(w, plane_webhook_names(w.id))) AS log
     WHERE w.id = row_id AND workspaces.slug = $1
     ORDER BY log.created_at DESC
$$;
REVOKE ALL ON FUNCTION plane_mirror_webhook, plane_webhook_changed, plane_deactivate_webhook, plane_recent_requests, plane_webhook_logs
    FROM PUBLIC;

CREATE OR REPLACE TRIGGER mirror AFTER INSERT OR UPDATE OR DELETE ON webhooks FOR EACH ROW EXECUTE FUNCTION plane_webhook_changed();
SELECT count(plane_mirror_webhook(id)) AS mirrored FROM webhooks;
