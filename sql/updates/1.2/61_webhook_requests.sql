
ALTER TABLE outbox.webhook ADD secret_text text;
COMMENT ON COLUMN outbox.webhook.secret_text IS 'An imported secret as it was given. Null stands for "whsec_" and the column secret in base64.';

ALTER TABLE outbox.webhook_delivery ADD headers text;
COMMENT ON COLUMN outbox.webhook_delivery.headers IS 'The expanded header templates, one per line. The character U+0001 stands for message_id.';

ALTER TABLE outbox.webhook_attempt ADD request_headers jsonb, ADD request_body text;

CREATE OR REPLACE VIEW outbox.webhook_attempts AS
    SELECT name, message_id, event_type, finished_at, duration, status, error, response, request_headers, request_body
      FROM outbox.webhook_attempt JOIN outbox.webhook USING (webhook_id);

