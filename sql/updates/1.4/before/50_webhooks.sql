
ALTER TABLE outbox.webhook ADD auth jsonb;
COMMENT ON COLUMN outbox.webhook.auth IS 'The option "auth": OAuth2 client credentials, or a client certificate with its key.';
COMMENT ON COLUMN outbox.webhook_delivery.headers IS
    'The expanded header templates, one per line. The character U+0001 stands for message_id. Lines that begin with a colon '
    'hold the trace context, and the fields for the option "requests".';
