
CREATE FUNCTION outbox.check_webhook(name text, url text, options jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_webhook';
COMMENT ON FUNCTION outbox.check_webhook IS 'Raises an error unless these make a valid webhook.';

CREATE FUNCTION outbox.start_webhooks() RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_start_webhooks';
COMMENT ON FUNCTION outbox.start_webhooks IS 'Creates the relay for webhooks, or resumes it after a restore. Returns an unused webhook_id.';

CREATE FUNCTION outbox.lock_webhook(name text, retry boolean DEFAULT false) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target bigint := (SELECT webhook_id FROM outbox.webhook AS w WHERE w.name = $1 FOR UPDATE);
BEGIN
    IF target IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('webhook "%s" does not exist', name), HINT = 'outbox.webhooks lists the webhooks.';
    END IF;
    INSERT INTO outbox.webhook_change VALUES (target, retry);
    RETURN target;
END
$$;
COMMENT ON FUNCTION outbox.lock_webhook IS 'Returns the webhook_id, and makes the worker reload the webhook after the commit.';

CREATE FUNCTION outbox.create_webhook(name text, url text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    new outbox.webhook;
BEGIN
    url := btrim(url, E' \t\r\n');
    PERFORM outbox.check_webhook(name, url, options);
    IF concat(options -> 'workspace_id', options -> 'project_id') ~ '"(?=[^"]*[A-F])[0-9A-F-]{36}"' THEN
        RAISE WARNING 'an uppercase workspace_id or project_id does not match a uuid column' USING HINT = 'Write the UUID in lowercase.';
    END IF;
    new.webhook_id := outbox.start_webhooks();
    INSERT INTO outbox.webhook AS w (webhook_id, name, url, options, log_id)
    SELECT new.webhook_id, name, url, jsonb_strip_nulls(options), log_id FROM outbox.installation
        ON CONFLICT DO NOTHING RETURNING w.* INTO new;
    IF NOT FOUND THEN
        RAISE duplicate_object USING MESSAGE = format('webhook "%s" already exists', name), HINT = 'Use outbox.alter_webhook() to change it.';
    END IF;
    INSERT INTO outbox.webhook_change VALUES (new.webhook_id, false);
    RETURN jsonb_build_object('name', name, 'secret', 'whsec_' || encode(new.secret, 'base64'));
END
$$;
COMMENT ON FUNCTION outbox.create_webhook IS
    'Sends new events to the URL. Returns the name and the signing secret. Errors: duplicate_object, invalid_parameter_value.';

CREATE FUNCTION outbox.alter_webhook(name text, options jsonb) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target bigint := outbox.lock_webhook(name, retry => coalesce(options ? 'url', false));
    old outbox.webhook := (SELECT w FROM outbox.webhook AS w WHERE webhook_id = target);
    new outbox.webhook;
BEGIN
    new.url := coalesce(btrim(options ->> 'url', E' \t\r\n'), old.url);
    new.options := jsonb_strip_nulls(old.options || options) - 'url';
    PERFORM outbox.check_webhook(name, new.url, new.options);
    IF (new.options ->> 'workspace_id', new.options ->> 'project_id') IS DISTINCT FROM (old.options ->> 'workspace_id', old.options ->> 'project_id') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the workspace and project of a webhook cannot be changed',
              DETAIL = 'Its backlog belongs to the current tenant.', HINT = 'Create a new webhook.';
    END IF;
    UPDATE outbox.webhook SET url = new.url, options = new.options WHERE webhook_id = target;
    RETURN new.options - 'headers';
END
$$;
COMMENT ON FUNCTION outbox.alter_webhook IS 'Changes the given options, or "url"; null resets an option. Returns the options without headers.';

CREATE FUNCTION outbox.drop_webhook(name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target bigint := outbox.lock_webhook(name);
BEGIN
    DELETE FROM outbox.webhook WHERE webhook_id = target;
    IF EXISTS (SELECT FROM outbox.webhook) OR current_setting('transaction_isolation') <> 'read committed' THEN
        RETURN;
    END IF;
    -- The last webhook takes the worker with it, unless another is being created.
    LOCK outbox.webhook IN SHARE MODE;
    IF NOT EXISTS (SELECT FROM outbox.webhook) THEN
        PERFORM outbox.drop_relay(r.name) FROM outbox.relay AS r WHERE options ? 'webhooks';
        DELETE FROM outbox.webhook_delivery;
        DELETE FROM outbox.webhook_state;
        DELETE FROM outbox.webhook_attempt;
        DELETE FROM outbox.webhook_change;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.drop_webhook IS 'Removes a webhook with its pending and dead deliveries.';

CREATE FUNCTION outbox.pause_webhook(name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    UPDATE outbox.webhook SET paused_at = clock_timestamp(), pause_reason = $2 WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.pause_webhook IS 'Stops sending. Deliveries collect up to max_backlog.';

CREATE FUNCTION outbox.resume_webhook(name text) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1, retry => true), outbox.start_webhooks();
    UPDATE outbox.webhook SET paused_at = NULL, pause_reason = NULL, log_id = (SELECT log_id FROM outbox.installation) WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.resume_webhook IS 'Resumes a paused, restored or disabled webhook, and retries its backlog now.';

CREATE FUNCTION outbox.rotate_webhook_secret(name text, overlap interval DEFAULT '1 day') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    UPDATE outbox.webhook SET secret = DEFAULT, old_secret = secret, old_secret_until = clock_timestamp() + least(greatest($2, '0'), '1 year')
     WHERE name = $1
    RETURNING jsonb_build_object('name', name, 'secret', 'whsec_' || encode(secret, 'base64'));
$$;
COMMENT ON FUNCTION outbox.rotate_webhook_secret IS 'Returns a new secret. During the overlap, requests are also signed with the previous one.';

CREATE FUNCTION outbox.ping_webhook(name text) RETURNS uuid
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ping_webhook';
COMMENT ON FUNCTION outbox.ping_webhook IS 'Sends a test event to this webhook only. Returns its message_id.';

CREATE FUNCTION outbox.redrive_webhook(name text) RETURNS bigint
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1, retry => true);
    WITH changed AS (UPDATE outbox.webhook_delivery SET dead = false
                      WHERE dead AND webhook_id = (SELECT webhook_id FROM outbox.webhook WHERE name = $1) RETURNING 1)
    SELECT count(*) FROM changed;
$$;
COMMENT ON FUNCTION outbox.redrive_webhook IS 'Resends the dead deliveries of a webhook and retries its backlog now. Returns the number of dead ones.';

CREATE FUNCTION outbox.discard_webhook(name text) RETURNS bigint
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    WITH changed AS (DELETE FROM outbox.webhook_delivery
                      WHERE dead AND webhook_id = (SELECT webhook_id FROM outbox.webhook WHERE name = $1) RETURNING 1)
    SELECT count(*) FROM changed;
$$;
COMMENT ON FUNCTION outbox.discard_webhook IS 'Deletes the dead deliveries of a webhook. Returns their number.';

REVOKE ALL ON FUNCTION outbox.check_webhook, outbox.start_webhooks, outbox.lock_webhook, outbox.create_webhook, outbox.alter_webhook,
    outbox.drop_webhook, outbox.pause_webhook, outbox.resume_webhook, outbox.rotate_webhook_secret, outbox.ping_webhook,
    outbox.redrive_webhook, outbox.discard_webhook FROM PUBLIC;
