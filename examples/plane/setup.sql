-- The superuser's part, after demo/setup.sql and before webhooks.sql: lets the owner of Plane's tables manage webhooks.
DO $$
DECLARE
    owner CONSTANT regrole := (SELECT relowner FROM pg_class WHERE oid = 'webhooks'::regclass);
BEGIN
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.create_webhook, outbox.alter_webhook, outbox.drop_webhook TO %s', owner);
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.resume_webhook, outbox.redrive_webhook, outbox.discard_webhook TO %s', owner);
    EXECUTE format('GRANT SELECT ON outbox.webhooks, outbox.webhook_attempts TO %s', owner);
END
$$;
