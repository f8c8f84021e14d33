
ALTER TABLE outbox.webhook ADD secret_text text;
COMMENT ON COLUMN outbox.webhook.secret_text IS 'An imported secret as it was given. Null stands for "whsec_" and the column secret in base64.';

ALTER TABLE outbox.webhook_delivery ADD headers text;
COMMENT ON COLUMN outbox.webhook_delivery.headers IS 'The expanded header templates, one per line. The character U+0001 stands for message_id.';

ALTER TABLE outbox.webhook_attempt ADD request_headers jsonb, ADD request_body text;

CREATE OR REPLACE VIEW outbox.webhook_attempts AS
    SELECT name, message_id, event_type, finished_at, duration, status, error, response, request_headers, request_body
      FROM outbox.webhook_attempt JOIN outbox.webhook USING (webhook_id);

-- Standard Webhooks libraries decode a secret that starts with "whsec_". Any other secret is its own key.
CREATE FUNCTION outbox.webhook_key(secret jsonb) RETURNS bytea
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given CONSTANT text := secret #>> '{}';
    digits CONSTANT text := substring(given FROM '^whsec_([A-Za-z0-9+/]+)={0,2}$');
    key CONSTANT bytea := CASE WHEN length(digits) % 4 <> 1 THEN decode(rpad(digits, (length(digits) + 3) / 4 * 4, '='), 'base64')
                               ELSE convert_to(given, 'UTF8') END;
BEGIN
    IF jsonb_typeof(secret) <> 'string' OR length(key) NOT BETWEEN 1 AND 1024 OR given ~ '[\x01-\x1f\x7f]' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'invalid secret',
              HINT = 'Use a string of 1 to 1024 bytes without line breaks. outbox.rotate_webhook_secret() generates one.';
    END IF;
    RETURN key;
END
$$;
COMMENT ON FUNCTION outbox.webhook_key IS 'Checks an imported secret, and returns its key for Standard Webhooks.';
REVOKE ALL ON FUNCTION outbox.webhook_key FROM PUBLIC;

-- These two must know their caller, so they are not SECURITY DEFINER. They become the owner to write the tables.
CREATE OR REPLACE FUNCTION outbox.create_webhook(name text, url text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_webhook';

CREATE OR REPLACE FUNCTION outbox.alter_webhook(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_webhook';
COMMENT ON FUNCTION outbox.alter_webhook IS
    'Changes the given options, "url" or "secret"; null resets an option. Returns the options without headers.';

CREATE OR REPLACE FUNCTION outbox.rotate_webhook_secret(name text, overlap interval DEFAULT '1 day') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    UPDATE outbox.webhook
       SET secret = DEFAULT, secret_text = NULL, old_secret = secret, old_secret_until = clock_timestamp() + least(greatest($2, '0'), '1 year')
     WHERE name = $1
    RETURNING jsonb_build_object('name', name, 'secret', 'whsec_' || encode(secret, 'base64'));
$$;
