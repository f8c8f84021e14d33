-- Mirrors Plane's table `webhooks` into outbox.webhooks, now and after every change. The owner of the tables runs this
-- file, after wire_format.sql. Requests begin when it commits.
BEGIN;

-- A row becomes one webhook per kind of entity that it subscribes to, because each kind has its own X-Plane-Event.
CREATE OR REPLACE FUNCTION plane_mirror_webhook(row_id uuid) RETURNS void LANGUAGE plpgsql SET search_path = public, pg_temp AS $$
DECLARE
    hook CONSTANT webhooks := (SELECT w FROM webhooks AS w WHERE id = row_id AND is_active AND deleted_at IS NULL);
    kind text;
    entity text;
    wanted boolean;
    webhook_name text;
    options jsonb;
BEGIN
    FOR kind, entity, wanted IN
        VALUES ('project', 'project', hook.project), ('issue', 'workitem', hook.issue), ('cycle', 'cycle', hook.cycle),
               ('module', 'module', hook.module), ('issue_comment', 'workitem.comment', hook.issue_comment)
    LOOP
        webhook_name := format('plane/%s/%s', row_id, kind);
        options := jsonb_strip_nulls(jsonb_build_object(
            'workspace_id', hook.workspace_id, 'entities', entity, 'secret', nullif(hook.secret_key, ''),
            'transform', 'public.plane_webhook_bodies', 'signature_header', 'X-Plane-Signature',
            'headers', jsonb_build_object('User-Agent', 'Autopilot', 'X-Plane-Event', kind),
            'header_templates', jsonb_build_object('X-Plane-Delivery', '{delivery_id}')));
        IF NOT EXISTS (SELECT FROM outbox.webhooks WHERE name = webhook_name) THEN
            PERFORM outbox.create_webhook(webhook_name, hook.url, options || '{"transform_timeout": "1s", "timeout": "30s", "log_requests": true}')
              WHERE wanted;
        ELSIF wanted THEN
            -- Setting the URL also enables a webhook that failures have disabled, and retries its backlog.
            PERFORM outbox.alter_webhook(webhook_name, options || jsonb_build_object('url', hook.url, 'overlap', '0'));
        ELSE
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
REVOKE ALL ON FUNCTION plane_mirror_webhook, plane_webhook_changed FROM PUBLIC;

CREATE OR REPLACE TRIGGER mirror AFTER INSERT OR UPDATE OR DELETE ON webhooks FOR EACH ROW EXECUTE FUNCTION plane_webhook_changed();
SELECT count(plane_mirror_webhook(id)) AS mirrored FROM webhooks;

COMMIT;
