
-- Webhooks.

-- Standard Webhooks libraries decode a secret that starts with "whsec_". Any other secret is its own key.
CREATE OR REPLACE FUNCTION outbox.webhook_key(secret jsonb) RETURNS bytea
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
    IF given ~ '^["'' ]|["'' ]$' THEN
        RAISE WARNING 'the secret begins or ends with a space or a quote, which is part of it'
              USING HINT = 'If it was copied by mistake, give the secret again.';
    END IF;
    RETURN key;
END
$$;
COMMENT ON FUNCTION outbox.webhook_key IS 'Internal. Checks an imported secret, and returns its key for Standard Webhooks.';

CREATE OR REPLACE FUNCTION outbox.passes_webhook_filter(options jsonb, event_type text, entity_type text, initiator_type text) RETURNS boolean
    LANGUAGE c STABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_passes_webhook_filter';
COMMENT ON FUNCTION outbox.passes_webhook_filter IS
    'Internal. Whether the filter patterns in the options of a webhook let such an event through.';

-- Another table counts as truncated too if it is empty, and this transaction has locked it so that it stays empty.
CREATE OR REPLACE FUNCTION outbox.is_partial_truncation(truncated oid, event_type text, entity_type text, initiator_type text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    PERFORM FROM outbox.webhook
     WHERE ((options ->> 'mirror')::boolean OR options ?| '{workspace_id, project_id}')
       AND outbox.passes_webhook_filter(options, $2, $3, $4) LIMIT 1;
    -- A replay can bring the event to a tenant that subscribes later.
    IF NOT FOUND AND NOT EXISTS (SELECT FROM outbox.rules
                                  WHERE target = truncated AND jsonb_strip_nulls(rule) ?| '{workspace_id, project_id}') THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        WITH others AS MATERIALIZED (SELECT target FROM outbox.rules JOIN pg_class ON oid = target
                                      WHERE target <> truncated AND coalesce(rule ->> 'entity', relname::text) = $3)
        SELECT FROM others
         WHERE CASE WHEN target IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
                    THEN pg_relation_size(target) > 0 OR EXISTS (SELECT FROM pg_partition_tree(target) WHERE pg_relation_size(relid) > 0)
                    ELSE true END);
END
$$;
COMMENT ON FUNCTION outbox.is_partial_truncation IS
    'Internal. Whether a mirror or a tenant may get the event of this TRUNCATE, while another table of its entity type may have rows.';

-- The library has the same default, in src/relay/webhook/webhook_options.hpp.
CREATE OR REPLACE FUNCTION outbox.half_max_backlog(options jsonb) RETURNS numeric
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((options ->> 'max_backlog')::numeric, 100000) / 2
$$;
COMMENT ON FUNCTION outbox.half_max_backlog IS
    'Internal. Returns the backlog above which outbox.health() warns of a webhook.';

CREATE OR REPLACE FUNCTION outbox.is_critical(options jsonb) RETURNS boolean
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((options ->> 'critical')::boolean, options ->> 'workspace_id' IS NULL AND options ->> 'project_id' IS NULL)
$$;
COMMENT ON FUNCTION outbox.is_critical IS 'Internal. Returns the option "critical" of a webhook, whose default is that it has no tenant.';

CREATE OR REPLACE FUNCTION outbox.webhook_waits_for(state text, otherwise text) RETURNS text
    LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN state IN ('paused', 'disabled') THEN 'a call of outbox.resume_destination(), because the webhook is ' || state
                WHEN state = 'holding' THEN 'a decision about the tenant of the webhook' ELSE otherwise END;
COMMENT ON FUNCTION outbox.webhook_waits_for IS 'Internal. What a pending event waits for at a webhook in this state, for traces.';

CREATE OR REPLACE FUNCTION outbox.has_pending_since(webhook_id bigint, queued_by timestamptz) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead AND queued_at < $2)
        OR coalesce((SELECT queued_at < $2 FROM outbox.webhook_deferred WHERE webhook_id = $1 ORDER BY page LIMIT 1), false)
$$;
COMMENT ON FUNCTION outbox.has_pending_since IS 'Internal. Whether a pending event of the webhook was queued or deferred before that time.';

-- If the event no longer exists, an envelope still tells. The last match is its own, and not one in the payload.
CREATE OR REPLACE FUNCTION outbox.tenant_of_delivery(event_number bigint, event_id uuid, body text) RETURNS jsonb
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    number CONSTANT bigint := coalesce($1, outbox.event_number($2));
    value CONSTANT text := $pattern$(?:null|"(?:[^"\\]|\\.)*")$pattern$;
BEGIN
    RETURN jsonb_strip_nulls(coalesce(
        (SELECT jsonb_build_object('workspace_id', workspace_id, 'project_id', project_id,
                                   'moved', nullif(headers ?| '{outbox-moved, outbox-moved-on}', false))
           FROM (SELECT * FROM outbox.event_to_keep(number)
                 UNION ALL
                 SELECT e.* FROM outbox.overflow_chunk_of(number), unnest(events) AS e WHERE e.id = number) AS e
          WHERE $1 IS NOT NULL OR e.event_id = $2 LIMIT 1),
        ('{' || substring(body FROM format('^[{]"version":"1[.]0","id":.*,("workspace_id":%1$s,"project_id":%1$s),"initiator_id":', value))
             || '}')::jsonb));
END
$$;
COMMENT ON FUNCTION outbox.tenant_of_delivery IS
    'Internal. The workspace_id and project_id of a stored delivery, and "moved" if its row has changed them. Null if that is unknown.';

CREATE OR REPLACE FUNCTION outbox.start_webhooks() RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_start_webhooks';
COMMENT ON FUNCTION outbox.start_webhooks IS
    'Internal. Creates the relay for webhooks, or resumes it after a restore. Returns an unused webhook_id.';

-- A pooled session keeps the plans that it made when there were few webhooks.
CREATE OR REPLACE FUNCTION outbox.lock_webhook(name text, retry boolean DEFAULT false) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    target bigint := (SELECT webhook_id FROM outbox.webhook AS w WHERE w.name = $1 FOR UPDATE);
BEGIN
    IF target IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('webhook "%s" does not exist', name), HINT = 'outbox.webhooks lists the webhooks.';
    END IF;
    INSERT INTO outbox.webhook_change (webhook_id, retry, keeps_loss) VALUES (target, retry, true);
    PERFORM outbox.wake_workers();
    RETURN target;
END
$$;
COMMENT ON FUNCTION outbox.lock_webhook IS
    'Internal. Returns the webhook_id, and makes the worker reload the webhook after the commit.';

-- This function and alter_webhook() must know their caller, so they are not SECURITY DEFINER. They become the owner to
-- write the tables.
CREATE OR REPLACE FUNCTION outbox.create_webhook(name text, url text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_webhook';
COMMENT ON FUNCTION outbox.create_webhook IS
    'Sends new events to the URL. Returns the name and the signing secret. Errors: duplicate_object, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.alter_webhook(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_webhook';
COMMENT ON FUNCTION outbox.alter_webhook IS
    'Changes the given options, "url" or "secret"; null resets an option. Returns the options without headers and auth.';

CREATE OR REPLACE FUNCTION outbox.drop_webhook(name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    target bigint := outbox.lock_webhook(name);
    unread CONSTANT bigint := (SELECT sum(backlog) FROM outbox.stats() WHERE relay = 'outbox.webhooks');
    undelivered record;
BEGIN
    SELECT backlog + deferred AS pending, dead INTO undelivered FROM outbox.webhook_state WHERE webhook_id = target;
    IF undelivered.pending + undelivered.dead > 0 THEN
        RAISE WARNING 'dropping webhook "%" discards about % pending and % dead events', name, undelivered.pending, undelivered.dead;
    END IF;
    IF unread > 0 THEN
        RAISE WARNING 'dropping webhook "%" discards its share of the % events in the relay "outbox.webhooks"', name, unread;
    END IF;
    DELETE FROM outbox.webhook WHERE webhook_id = target;
    IF EXISTS (SELECT FROM outbox.webhook) OR current_setting('transaction_isolation') <> 'read committed' THEN
        RETURN;
    END IF;
    -- The last webhook takes the worker with it, unless another is being created.
    LOCK outbox.webhook IN SHARE MODE;
    IF NOT EXISTS (SELECT FROM outbox.webhook) THEN
        PERFORM outbox.drop_relay(r.name) FROM outbox.relay AS r WHERE outbox.relay_kind(options) = 'webhooks';
        DELETE FROM outbox.webhook_delivery;
        DELETE FROM outbox.webhook_deferred;
        DELETE FROM outbox.webhook_overflow;
        DELETE FROM outbox.webhook_state;
        DELETE FROM outbox.webhook_attempt;
        DELETE FROM outbox.webhook_change;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.drop_webhook IS 'Removes a webhook with its pending and dead deliveries.';

CREATE OR REPLACE FUNCTION outbox.rotate_webhook_secret(name text, overlap interval DEFAULT '1 day') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    UPDATE outbox.webhook
       SET secret = DEFAULT, secret_text = NULL, old_secret = secret, old_secret_until = clock_timestamp() + least(greatest($2, '0'), '1 year')
     WHERE name = $1
    RETURNING jsonb_build_object('name', name, 'secret', 'whsec_' || encode(secret, 'base64'));
$$;
COMMENT ON FUNCTION outbox.rotate_webhook_secret IS
    'Returns a new secret. During the overlap, requests are also signed with the previous one.';

CREATE OR REPLACE FUNCTION outbox.ping_webhook(name text) RETURNS uuid
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ping_webhook';
COMMENT ON FUNCTION outbox.ping_webhook IS 'Sends a test event to this webhook only. Returns its message_id.';

-- The worker schedules the oldest delivery of each key when it reloads. With its old queued_at, a delivery would overtake the
-- backlog of all keys, and outbox.health() would report it as late. A dead TRUNCATE has let later rows pass, which it
-- must not remove.
-- These two are planned for their arguments, so that they find one event by its index. With "+ 0", the index of all the
-- webhook's dead letters does not suit then.
CREATE OR REPLACE FUNCTION outbox.revive_deliveries(webhook_id bigint, event_id uuid) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    letters bigint;
BEGIN
    WITH revived AS (
        UPDATE outbox.webhook_delivery AS d
           SET dead = false, skipped = false, queued_at = now(), attempts = 0, first_failed_at = NULL, last_error = NULL, envelope = NULL,
               effect = CASE effect WHEN 'truncate' THEN 'partial truncate' ELSE effect END,
               late = key_hash <> coalesce(event_number, id) AND effect IS DISTINCT FROM 'row',
               -- Without a transform, the result of a former one stays, because it may have hidden something.
               body = CASE WHEN w.options ? 'transform' THEN CASE WHEN event_number IS NULL THEN coalesce(envelope, body) END
                           WHEN event_number IS NULL OR made_by IS NOT NULL THEN body END,
               made_by = CASE WHEN NOT w.options ? 'transform' THEN made_by END,
               awaits_transform = awaits_transform OR w.options ? 'transform' AND (envelope IS NOT NULL OR event_number IS NOT NULL)
          FROM outbox.webhook AS w
         WHERE w.webhook_id = $1 AND dead
           AND ($2 IS NULL AND d.webhook_id = $1 AND NOT skipped OR d.webhook_id + 0 = $1 AND $2 IN (message_id, d.event_id))
        RETURNING 1)
    SELECT count(*) INTO letters FROM revived;
    RETURN letters;
END
$$;
COMMENT ON FUNCTION outbox.revive_deliveries IS
    'Internal. Makes the dead deliveries of an event pending, or with null all but skipped ones. A transform then runs again.';

CREATE OR REPLACE FUNCTION outbox.discard_deliveries(webhook_id bigint, event_id uuid, died_before timestamptz, job_id bigint) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    letters bigint;
BEGIN
    WITH gone AS (DELETE FROM outbox.webhook_delivery AS d
                   WHERE dead AND died_at < $3 AND ($2 IS NULL AND d.webhook_id = $1 OR d.webhook_id + 0 = $1 AND $2 IN (message_id, d.event_id))
                     AND ($4 IS NULL OR d.job_id = $4 AND NOT skipped)
                  RETURNING coalesce(d.event_id, message_id) AS event_id)
    SELECT outbox.record_undelivered($1, 'discarded', array_agg(outbox.event_number(gone.event_id))) INTO letters FROM gone;
    RETURN letters;
END
$$;
COMMENT ON FUNCTION outbox.discard_deliveries IS
    'Internal. Deletes dead deliveries of a webhook, records them for traces, and returns their number. A null event or job means any.';

-- A URL can have secrets anywhere but in its host. With a volatile function such as clock_timestamp(), every join with this
-- view would compute all of its rows.
-- Every slot is in the range below. Without it and without statistics, the planner expects a 200th of all attempts for each
-- webhook, and JIT then compiles the view for half a second.
CREATE OR REPLACE VIEW outbox.webhooks AS
    SELECT w.id AS webhook_id, w.name, substring(url FROM '://(?:[^/?#]*@)?([^/?#]*)') AS host,
           w.options ->> 'workspace_id' AS workspace_id, w.options ->> 'project_id' AS project_id,
           w.options - 'headers' AS options,
           CASE WHEN w.paused OR only_restored THEN 'paused'
                -- With EXISTS, the planner may hash the whole table, which is empty whenever it is analyzed.
                WHEN (SELECT true FROM outbox.webhook_change AS c WHERE c.webhook_id = w.id AND retry LIMIT 1) THEN 'active'
                WHEN s.disabled_at IS NOT NULL THEN 'disabled'
                WHEN s.held_at IS NOT NULL THEN 'holding'
                WHEN s.failing_since IS NOT NULL THEN 'failing'
                ELSE 'active' END AS state,
           coalesce(w.paused_at, s.disabled_at, s.held_at, s.failing_since) AS since,
           CASE WHEN only_restored THEN 'restored or copied' ELSE w.pause_reason END AS pause_reason,
           CASE WHEN s.not_before > statement_timestamp() THEN s.not_before END AS backoff_until,
           coalesce(s.backlog + s.deferred, 0) AS backlog, coalesce(s.dead, 0) AS dead, coalesce(s.delivered, 0) AS delivered,
           coalesce(s.failed, 0) AS failed, coalesce(s.dropped, 0) AS dropped, s.dropped_at,
           (SELECT error FROM outbox.webhook_attempt AS a
             WHERE a.webhook_id = w.id AND slot BETWEEN 0 AND 99 AND error IS NOT NULL ORDER BY finished_at DESC LIMIT 1) AS last_error,
           coalesce(s.filtered, 0) AS filtered, coalesce(s.deferred, 0) AS deferred,
           (SELECT max(finished_at) FROM outbox.webhook_attempt AS a
             WHERE a.webhook_id = w.id AND slot BETWEEN 0 AND 99 AND error IS NOT NULL) AS last_error_at,
           coalesce(s.replaced, 0) AS replaced, old_secret_until
      FROM outbox.destination_state AS w
      LEFT JOIN outbox.webhook ON webhook.webhook_id = w.id     -- the planner drops this outer join unless a query reads host
      LEFT JOIN outbox.webhook_state AS s ON s.webhook_id = w.id
     CROSS JOIN LATERAL (SELECT w.restored AND NOT w.paused AND s.disabled_at IS NULL) AS r (only_restored)
     WHERE w.kind = 'webhook' AND outbox.note_other_nodes();
COMMENT ON VIEW outbox.webhooks IS 'The state and counters of each webhook, without secrets.';

CREATE OR REPLACE VIEW outbox.webhook_attempts AS
    SELECT name, message_id, event_type, finished_at, duration, status, error, response, request_headers, request_body
      FROM outbox.webhook_attempt JOIN outbox.webhook USING (webhook_id)
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.webhook_attempts IS 'The last 10 successful and 20 failed requests of each webhook.';

CREATE OR REPLACE FUNCTION outbox.ascii_json(value jsonb) RETURNS text
    LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ascii_json';
COMMENT ON FUNCTION outbox.ascii_json IS 'Returns the text of the value, with every character outside printable ASCII escaped.';
