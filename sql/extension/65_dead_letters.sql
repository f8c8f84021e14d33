
-- All kinds of destination together, and their dead letters.

CREATE OR REPLACE VIEW outbox.destinations AS
    -- A relay shows the lane that is furthest from working.
    SELECT 'relay' AS kind, relay AS name, (array_agg(state ORDER BY rank, lane))[1] AS state, (array_agg(detail ORDER BY rank, lane))[1] AS detail,
           sum(backlog + parked)::bigint AS backlog,
           least(min(oldest_pending), min(oldest_parked)) AS oldest_pending,
           sum(dead)::bigint AS dead,
           sum(confirmed) FILTER (WHERE relay <> 'outbox.webhooks')::bigint AS delivered, -- each webhook counts its own
           (array_agg(last_error ORDER BY last_error_at DESC NULLS LAST))[1] AS last_error, max(last_error_at) AS last_error_at,
           (SELECT options ->> 'consumer' FROM outbox.relay AS r WHERE r.name = s.relay) AS consumer
      FROM outbox.stats() AS s
      -- A view cannot turn JIT off. The planner would count a subquery for each destination that it expects, and then
      -- compile for half a second.
      LEFT JOIN (SELECT r.name, min(p.created_at) FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
                  WHERE p.state = 'parked' GROUP BY r.name) AS p (relay, oldest_parked) USING (relay),
           LATERAL (SELECT CASE state WHEN 'failing' THEN 0 WHEN 'relaying' THEN 2 WHEN 'idle' THEN 3 ELSE 1 END) AS l (rank)
     WHERE outbox.note_other_nodes()
     GROUP BY s.relay
    UNION ALL
    SELECT 'webhook', name, state, pause_reason, backlog,
           CASE WHEN backlog > 0 THEN least(
               -- This runs at most once. With a join, the planner would expect many rows for each webhook.
               ((SELECT jsonb_object_agg(webhook_id, oldest)
                   FROM (SELECT webhook_id, min(queued_at) AS oldest FROM outbox.webhook_delivery WHERE NOT dead GROUP BY 1) AS stored
                ) ->> w.webhook_id::text)::timestamptz,
               (SELECT queued_at FROM outbox.webhook_deferred AS d WHERE d.webhook_id = w.webhook_id ORDER BY page LIMIT 1)) END,
           dead, delivered, last_error, last_error_at, NULL
      FROM outbox.webhooks AS w
    UNION ALL
    SELECT 'inbox', inbox, state, detail, parked, oldest_parked, dead, handled, last_error, last_error_at, NULL FROM outbox.inbox_stats()
    UNION ALL
    SELECT 'pull', source, state, detail, NULL, NULL, dead, pulled, last_error, last_error_at, NULL FROM outbox.pull_stats();
COMMENT ON VIEW outbox.destinations IS 'The state, backlog and dead letters of each relay, webhook, inbox and pull.';

-- event_id is never null, because outbox.resend() would take that for "all". The barrier keeps a caller's functions
-- from seeing events that are not dead. The outer query lets the planner omit the payloads if nobody asks for them.
CREATE OR REPLACE VIEW outbox.dead_letters WITH (security_barrier) AS
    SELECT * FROM (
        SELECT 'relay' AS kind, r.name, p.event_id::text, p.event_type, p.attempts, coalesce(p.last_error, p.reason) AS error,
               p.since AS died_at, p.payload::text
          FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
         WHERE p.state = 'dead'
        UNION ALL
        SELECT 'webhook', w.name, coalesce(d.event_id, d.message_id)::text, d.event_type, d.attempts, d.last_error, d.died_at, d.body
          FROM outbox.webhook_delivery AS d JOIN outbox.webhook AS w USING (webhook_id)
         WHERE d.dead
        UNION ALL
        SELECT 'inbox', i.name, coalesce(p.message_id, '#' || p.id::text), p.event ->> 'event_type', p.attempts, p.last_error, p.failed_at,
               coalesce(p.event::text, encode(p.body, 'escape'))
          FROM outbox.inbox_parked AS p JOIN outbox.inbox AS i USING (inbox_id)
         WHERE p.state = 'dead'
        UNION ALL
        -- A cast of the table to text would depend on the reader's search_path. The rows outlive their pull.
        SELECT 'pull', coalesce((pg_identify_object('pg_class'::regclass, p.target, 0)).identity, d.source), d.id::text, NULL, 1, d.error,
               d.failed_at, d.fields::text
          FROM outbox.pull_dead AS d LEFT JOIN outbox.pull AS p USING (pull_id)) AS letters
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.dead_letters IS
    'The dead letters of all relays, webhooks, inboxes and pulls, with their payloads. See outbox.resend() and '
    'outbox.discard_dead().';

-- Only the first event of a key fails. Those behind it would bury it.
CREATE OR REPLACE VIEW outbox.retries WITH (security_barrier) AS
    SELECT * FROM (
        SELECT 'relay' AS kind, r.name, p.event_id::text, p.event_type, p.attempts, coalesce(p.last_error, p.reason) AS error, p.next_attempt_at
          FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
         WHERE p.state = 'parked' AND p.reason <> 'waiting'
        UNION ALL
        SELECT 'webhook', w.name, coalesce(d.event_id, d.message_id)::text, d.event_type, d.attempts,
               (SELECT error FROM outbox.webhook_attempt AS a
                 WHERE (a.webhook_id, a.message_id) = (d.webhook_id, d.message_id) AND slot BETWEEN 0 AND 99   -- see outbox.webhooks
                 ORDER BY finished_at DESC LIMIT 1),
               d.next_attempt_at
          FROM outbox.webhook_delivery AS d JOIN outbox.webhook AS w USING (webhook_id)
         WHERE d.next_attempt_at IS NOT NULL AND NOT d.dead
           AND d.first_failed_at > '-infinity'      -- with IS NOT NULL and no statistics, the planner would expect every row
        UNION ALL
        SELECT 'inbox', i.name, coalesce(p.message_id, '#' || p.id::text), p.event ->> 'event_type', p.attempts, p.last_error, p.next_attempt_at
          FROM outbox.inbox_parked AS p JOIN outbox.inbox AS i USING (inbox_id)
         WHERE p.state = 'parked' AND p.attempts > 0) AS failed
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.retries IS
    'The events of all relays, webhooks and inboxes that have failed and wait for a retry. See outbox.retry_now() and '
    'outbox.skip_event().';

CREATE OR REPLACE FUNCTION outbox.lock_destination(kind text, name text) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF kind IS NULL OR name IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'kind and name must not be null', HINT = 'outbox.destinations lists both.';
    END IF;
    PERFORM outbox.warn_of_other_nodes() WHERE kind IN ('relay', 'webhook');
    CASE kind
        WHEN 'relay' THEN
            PERFORM FROM outbox.relay AS r WHERE r.name = $2 FOR UPDATE;
            RETURN outbox.find_relay(name);
        WHEN 'webhook' THEN
            RETURN outbox.lock_webhook(name);
        WHEN 'inbox' THEN
            RETURN outbox.lock_inbox(name);
        WHEN 'pull' THEN
            -- Its worker only adds dead letters, so there is nothing to lock.
            IF NOT EXISTS (SELECT FROM outbox.pull WHERE target::text = name)
               AND NOT EXISTS (SELECT FROM outbox.dead_letters AS d WHERE d.kind = 'pull' AND d.name = $2) THEN
                RAISE undefined_object USING MESSAGE = format('pull "%s" does not exist', name),
                      HINT = 'Give the foreign table with its schema, as outbox.destinations shows it.';
            END IF;
            RETURN NULL;
        ELSE
            RAISE invalid_parameter_value USING MESSAGE = format('unknown kind of destination "%s"', kind),
                  HINT = 'Use relay, webhook, inbox or pull, followed by the name, as outbox.destinations shows them.';
    END CASE;
END
$$;
COMMENT ON FUNCTION outbox.lock_destination IS
    'Internal. Locks a destination for an operator''s change, and returns its ID. A pull has neither lock nor ID.';

CREATE OR REPLACE FUNCTION outbox.event_uuid(event_id text) RETURNS uuid
    LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN event_id::uuid;
EXCEPTION WHEN invalid_text_representation THEN
    RAISE invalid_parameter_value USING MESSAGE = format('invalid event ID "%s"', left(event_id, 100)),
          HINT = 'Use the UUID in the column event_id of outbox.dead_letters or outbox.trace_row().';
END
$$;
COMMENT ON FUNCTION outbox.event_uuid IS 'Internal. Casts an event ID to uuid, with a hint if it is none.';

-- This is no error, because an event can have several rows in outbox.dead_letters, and the first call handles them all.
CREATE OR REPLACE FUNCTION outbox.warn_of_no_dead_letter(kind text, name text, event_id text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF event_id IS NULL THEN
        RAISE NOTICE '% "%" has no matching dead letters', kind, name
              USING HINT = 'outbox.dead_letters lists them. A skipped event is resent only if you name it. '
                           'For pending events, use outbox.retry_now() or outbox.skip_event().';
    ELSIF kind = 'webhook' AND EXISTS (SELECT FROM outbox.webhook_change WHERE skip::text = lower(event_id)) THEN
        RAISE WARNING 'the worker has not yet applied the skip of event %', event_id USING HINT = 'Commit, and call again in a second.';
    ELSE
        RAISE WARNING '% "%" has no matching dead letter for event %', kind, name, left(event_id, 100)
              USING HINT = 'outbox.dead_letters lists the dead letters, and outbox.trace_event() shows where an event is.';
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.warn_of_no_dead_letter IS
    'Internal. The message of outbox.resend() and outbox.discard_dead() when they change nothing.';

CREATE OR REPLACE FUNCTION outbox.resting_state(kind text, name text) RETURNS text
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE kind
        WHEN 'webhook' THEN (SELECT w.state FROM outbox.webhooks AS w WHERE w.name = $2 AND w.state IN ('paused', 'disabled'))
        ELSE (SELECT 'paused' FROM outbox.destination_state AS d WHERE (d.kind, d.name) = ($1, $2) AND (paused OR restored)) END
$$;
COMMENT ON FUNCTION outbox.resting_state IS 'Internal. Returns paused or disabled for a destination that waits to be resumed, or else null.';

CREATE OR REPLACE FUNCTION outbox.warn_if_resting(kind text, name text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state CONSTANT text := outbox.resting_state(kind, name);
BEGIN
    IF state IS NOT NULL THEN
        RAISE WARNING '% "%" is %, so the events wait', kind, name, state
              USING HINT = format('Call outbox.resume_destination(%L, %L) to send them.', kind, name);
    END IF;
    IF kind = 'webhook' THEN
        PERFORM outbox.warn_if_resting('relay', r.name) FROM outbox.relay AS r WHERE outbox.relay_kind(options) = 'webhooks';
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.warn_if_resting IS
    'Internal. Warns that a call has no effect until the destination is resumed, or the relay that serves all webhooks.';

-- It only changes rows. The workers send them, so no handler or transform runs with the rights of this function.
CREATE OR REPLACE FUNCTION outbox.resend(kind text, name text, event_id text DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    only_event CONSTANT uuid := CASE WHEN kind IN ('relay', 'webhook') THEN outbox.event_uuid(event_id) END;
    letters bigint;
    dead_blocks boolean;
BEGIN
    IF kind = 'pull' THEN
        RAISE feature_not_supported USING MESSAGE = 'the dead letters of a pull cannot be resent', DETAIL = 'They are rows that make no valid event.',
              HINT = 'Insert corrected rows at the source, and delete these with outbox.discard_dead().';
    ELSIF kind = 'relay' AND event_id IS NULL THEN
        letters := outbox.resend_relay_events(name, NULL);
    ELSIF kind = 'relay' THEN
        SELECT coalesce(sum(outbox.resend_relay_events($2, p.id)), 0) INTO letters
          FROM outbox.parked AS p WHERE p.relay_id + 0 = destination AND p.state = 'dead' AND p.event_id = only_event;
    ELSIF kind = 'webhook' THEN
        letters := outbox.revive_deliveries(destination, only_event);
    ELSE
        SELECT lower(btrim(coalesce(options ->> 'on_dead', current_setting('outbox_relay.on_dead')))) = 'block' INTO dead_blocks
          FROM outbox.inbox WHERE inbox_id = destination;
        -- The worker schedules the oldest event of each key when it reloads. An event is late unless its key has waited for it.
        UPDATE outbox.inbox_parked AS p
           SET state = 'parked', skipped = false, attempts = 0, next_attempt_at = NULL,
               event = CASE WHEN key_hash IS NOT NULL AND (skipped OR NOT dead_blocks) THEN event || '{"late": true}' ELSE event END
         WHERE p.inbox_id = destination AND p.state = 'dead' AND ($3 IS NULL AND NOT p.skipped OR $3 = coalesce(p.message_id, '#' || p.id::text));
        GET DIAGNOSTICS letters = ROW_COUNT;
    END IF;

    IF letters = 0 THEN
        PERFORM outbox.warn_of_no_dead_letter(kind, name, event_id);
    ELSE
        RAISE LOG 'outbox_relay: % events of % "%" were resent by %', letters, kind, name, session_user;
    END IF;
    PERFORM outbox.warn_if_resting(kind, name);
    RETURN letters;
END
$$;
COMMENT ON FUNCTION outbox.resend IS
    'Resends the dead letters of a relay, webhook or inbox with fresh attempts: those of one event, or all but skipped ones. '
    'Returns their number. Errors: undefined_object, invalid_parameter_value, feature_not_supported for a pull.';

CREATE OR REPLACE FUNCTION outbox.discard_dead(kind text, name text, event_id text DEFAULT NULL, reason text DEFAULT NULL, older_than interval DEFAULT NULL)
    RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    only_event CONSTANT uuid := CASE WHEN kind <> 'inbox' THEN outbox.event_uuid(event_id) END;
    cutoff CONSTANT timestamptz := coalesce(clock_timestamp() - older_than, 'infinity');
    letters bigint;
BEGIN
    -- A subquery that finds no ID must not delete everything.
    IF event_id IS NULL AND older_than IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'event_id or older_than is required',
              HINT = 'To discard all dead letters of the destination, pass older_than => ''0''.';
    END IF;
    IF older_than < '0' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'older_than must not be negative', HINT = 'Use an age, such as ''30 days''.';
    END IF;
    IF kind = 'relay' AND event_id IS NULL THEN
        letters := outbox.discard_relay_events(name, NULL, reason, older_than);
    ELSIF kind = 'relay' THEN
        SELECT coalesce(sum(outbox.discard_relay_events($2, p.id, $4, NULL)), 0) INTO letters
          FROM outbox.parked AS p WHERE p.relay_id + 0 = destination AND p.state = 'dead' AND p.event_id = only_event AND p.since < cutoff;
    ELSE
        IF kind = 'webhook' THEN
            letters := outbox.discard_deliveries(destination, only_event, cutoff, NULL);
        ELSIF kind = 'inbox' THEN
            letters := outbox.discard_parked(destination::integer, ARRAY(
                SELECT p.id FROM outbox.inbox_parked AS p
                 WHERE p.inbox_id = destination AND p.state = 'dead' AND p.failed_at < cutoff
                   AND ($3 IS NULL OR $3 = coalesce(p.message_id, '#' || p.id::text))));
        ELSE
            DELETE FROM outbox.pull_dead AS d
             WHERE d.id::text IN (SELECT l.event_id FROM outbox.dead_letters AS l WHERE l.kind = 'pull' AND l.name = $2)
               AND d.failed_at < cutoff AND (only_event IS NULL OR only_event = d.id);
            GET DIAGNOSTICS letters = ROW_COUNT;
        END IF;
        IF letters > 0 THEN
            RAISE LOG 'outbox_relay: % events of % "%" were discarded by %', letters, kind, name, session_user
                  USING DETAIL = coalesce(reason, 'No reason was given.');
        END IF;
    END IF;
    PERFORM outbox.warn_of_no_dead_letter(kind, name, event_id) WHERE letters = 0;
    RETURN letters;
END
$$;
COMMENT ON FUNCTION outbox.discard_dead IS
    'Deletes the dead letters of a relay, webhook, inbox or pull: those of one event, or those that have been dead for longer '
    'than older_than. Logs the caller and reason, and returns their number. Errors: undefined_object, invalid_parameter_value, '
    'null_value_not_allowed.';
