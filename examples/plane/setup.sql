-- The superuser's part, after demo/setup.sql and before webhooks.sql: lets the owner of Plane's tables manage webhooks.
SELECT outbox.grant_access(relowner, 'webhooks') FROM pg_class WHERE oid = 'webhooks'::regclass;

-- When failures disable a webhook, a task of outbox_tasks.py switches its row off and sends Plane's email.
SELECT outbox.create_relay('plane_webhook_failures', '{
           "event_types": "outbox.webhook.disabled", "body": "celery", "task": "plane.outbox_tasks.deactivate_webhook"}')
 WHERE NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'plane_webhook_failures');
