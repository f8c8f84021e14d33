-- The superuser's part, after demo/setup.sql and before webhooks.sql: lets the owner of Plane's tables manage webhooks.
DO $$
DECLARE
    owner CONSTANT regrole := (SELECT relowner FROM pg_class WHERE oid = 'webhooks'::regclass);
BEGIN
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.create_webhook, outbox.alter_webhook, outbox.drop_webhook TO %s', owner);
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.pause_destination, outbox.resume_destination, outbox.ascii_json TO %s', owner);
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.retry_now, outbox.resend, outbox.discard_dead TO %s', owner);
    EXECUTE format('GRANT SELECT ON outbox.webhooks, outbox.webhook_attempts TO %s', owner);
END
$$;

-- When failures disable a webhook, a task of outbox_tasks.py switches its row off and sends Plane's email.
SELECT outbox.create_relay('plane_webhook_failures', '{
           "event_types": "outbox.webhook.disabled", "body": "celery", "task": "plane.outbox_tasks.deactivate_webhook"}')
 WHERE NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'plane_webhook_failures');
