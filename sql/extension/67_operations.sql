
-- One set of calls for all kinds of destination. They only change rows, so no handler or transform runs with their rights.

CREATE OR REPLACE FUNCTION outbox.pause_destination(kind text, name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM outbox.lock_destination(kind, name);
    IF outbox.resting_state(kind, name) = 'paused' THEN
        RAISE NOTICE '% "%" was already paused', kind, name;
        -- A user's pause keeps its reason. That of a restore or of the migration guard must become the caller's, or
        -- outbox.apply_config() and the command line would end it.
        IF reason IS NULL AND NOT (kind = 'relay' AND outbox.is_paused_by_guard(name))
           AND EXISTS (SELECT FROM outbox.destination_state AS d WHERE (d.kind, d.name) = ($1, $2) AND paused) THEN
            RETURN;
        END IF;
    END IF;
    CASE kind
        WHEN 'relay' THEN PERFORM outbox.pause_relay(name, reason);
        WHEN 'webhook' THEN
            UPDATE outbox.webhook AS w SET paused_at = clock_timestamp(), pause_reason = reason WHERE w.name = $2;
        WHEN 'inbox' THEN
            UPDATE outbox.inbox AS i SET paused_at = clock_timestamp(), paused_by = session_user, pause_reason = reason WHERE i.name = $2;
        WHEN 'pull' THEN
            UPDATE outbox.pull SET paused_at = clock_timestamp(), paused_by = session_user, pause_reason = reason WHERE target::text = name;
            PERFORM outbox.wake_workers();
    END CASE;
END
$$;
COMMENT ON FUNCTION outbox.pause_destination IS
    'Pauses a relay, webhook, inbox or pull at commit. Its events wait. Errors: undefined_object, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.resume_destination(kind text, name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM outbox.lock_destination(kind, name);
    IF outbox.resting_state(kind, name) IS NULL THEN
        RAISE NOTICE '% "%" was not paused', kind, name;
    END IF;
    CASE kind
        WHEN 'relay' THEN PERFORM outbox.resume_relay(name);
        WHEN 'webhook' THEN
            -- A call that resumes or retries anything is no sign that the caller knows of a loss.
            INSERT INTO outbox.webhook_change (webhook_id, retry, keeps_loss)
            SELECT webhook_id, true, false FROM outbox.webhooks AS w WHERE w.name = $2 AND state = 'active' AND dropped_at IS NOT NULL;
            -- The retry also enables a disabled webhook.
            PERFORM outbox.lock_webhook(name, retry => true), outbox.start_webhooks(), outbox.begin_resume(kind, name);
            UPDATE outbox.webhook AS w SET paused_at = NULL, pause_reason = NULL, log_id = (SELECT log_id FROM outbox.installation)
             WHERE w.name = $2;
        WHEN 'inbox' THEN
            PERFORM outbox.begin_resume(kind, name);
            UPDATE outbox.inbox AS i SET paused_at = NULL, resumed_by = session_user, log_id = (SELECT log_id FROM outbox.installation)
             WHERE i.name = $2;
        WHEN 'pull' THEN
            UPDATE outbox.source_rewind SET pull_id = NULL
             WHERE pull_id IN (SELECT pull_id FROM outbox.pull WHERE target::text = name) AND outbox.resting_state(kind, name) IS NULL;
            UPDATE outbox.pull_source SET gap_found_at = NULL
             WHERE pull_id IN (SELECT pull_id FROM outbox.pull WHERE target::text = name) AND outbox.resting_state(kind, name) IS NULL
               AND gap_found_at IS NOT NULL;
            PERFORM outbox.begin_resume(kind, name);
            UPDATE outbox.pull SET paused_at = NULL, paused_by = NULL, pause_reason = NULL, log_id = (SELECT log_id FROM outbox.installation)
             WHERE target::text = name;
            PERFORM outbox.wake_workers();
    END CASE;
    PERFORM outbox.warn_if_resting(kind, name);     -- the relay that serves all webhooks may still be paused
END
$$;
COMMENT ON FUNCTION outbox.resume_destination IS
    'Resumes a relay, webhook, inbox or pull that was paused, restored or disabled. Errors: undefined_object, '
    'invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.retry_now(kind text, name text) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    due bigint;
BEGIN
    CASE kind
        WHEN 'relay' THEN
            due := outbox.retry_relay_events(name);
        WHEN 'webhook' THEN
            INSERT INTO outbox.webhook_change (webhook_id, retry, retry_now) VALUES (destination, false, true);
            due := (SELECT count(*) FROM outbox.webhook_delivery WHERE webhook_id = destination AND next_attempt_at IS NOT NULL);
        WHEN 'inbox' THEN
            -- The time failed_at also tells the worker to end its backoff.
            UPDATE outbox.inbox_parked SET next_attempt_at = least(next_attempt_at, failed_at, clock_timestamp())
             WHERE inbox_id = destination AND next_attempt_at IS NOT NULL;
            GET DIAGNOSTICS due = ROW_COUNT;
        WHEN 'pull' THEN
            PERFORM outbox.wake_workers();      -- that ends its backoff or its sleep
    END CASE;
    IF due = 0 THEN
        RAISE NOTICE '% "%" has no event that waits for a retry', kind, name USING HINT = 'Use outbox.resend() for dead letters.';
    END IF;
    PERFORM outbox.warn_if_resting(kind, name);
    RETURN due;
END
$$;
COMMENT ON FUNCTION outbox.retry_now IS
    'Makes the events of a relay, webhook or inbox that wait for a retry due now, and returns their number, without those that '
    'wait behind another. A pull reads its source now, and returns null. Errors: undefined_object, invalid_parameter_value.';

-- An event that stops a lane must be skippable even if its UUID was not recorded, which is worth a scan of the log.
CREATE OR REPLACE FUNCTION outbox.numbers_in_log(event_id uuid) RETURNS bigint[]
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT array_agg(id) FROM outbox.event AS e WHERE id = (SELECT outbox.event_number($1)) AND e.event_id = $1),
                    ARRAY(SELECT id FROM outbox.event AS e WHERE e.event_id = $1 AND outbox.table_without_ids() IS NOT NULL ORDER BY id))
$$;
COMMENT ON FUNCTION outbox.numbers_in_log IS 'Internal. Returns the ids of the events with this UUID, in ascending order.';

CREATE OR REPLACE FUNCTION outbox.skip_event(kind text, name text, event_id text, reason text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    event CONSTANT uuid := CASE WHEN kind IN ('relay', 'webhook') THEN outbox.event_uuid(event_id) END;
    error CONSTANT text := concat_ws(': ', 'skipped by ' || session_user, reason);
    number bigint;
    is_skipped boolean := false;
BEGIN
    IF event_id IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'event_id must not be null', HINT = 'outbox.trace_row() finds the events of a row.';
    END IF;
    CASE kind
        WHEN 'relay' THEN
            FOREACH number IN ARRAY coalesce((SELECT array_agg(id ORDER BY id) FROM outbox.parked AS p
                                               WHERE relay_id + 0 = destination AND p.event_id::text = event::text AND (state = 'parked' OR blocking)),
                                             outbox.numbers_in_log(event)) LOOP
                EXIT WHEN is_skipped OR outbox.is_dormant(destination::integer);
                is_skipped := outbox.skip_relay_event(name, number, coalesce(reason, 'no reason was given'));
            END LOOP;
        WHEN 'webhook' THEN
            -- Only the worker changes a pending delivery, so that no open transaction can stall it.
            -- One statement looks in both places, because the worker moves events from one to the other.
            SELECT has_row OR listed IS NOT NULL, listed INTO is_skipped, number
              FROM (SELECT EXISTS (SELECT FROM outbox.webhook_delivery AS d
                                    WHERE webhook_id = destination AND NOT dead AND event IN (message_id, d.event_id))) AS r (has_row),
                   LATERAL (SELECT CASE WHEN NOT has_row THEN outbox.number_in_backlog(destination, event) END OFFSET 0) AS l (listed);
            IF number IS NOT NULL AND (SELECT held_at IS NOT NULL FROM outbox.webhook_state WHERE webhook_id = destination) THEN
                RAISE object_not_in_prerequisite_state USING MESSAGE = format('webhook "%s" needs a tenant first', name),
                      HINT = 'Set its option "workspace_id" or "project_id", or "critical": true if it may see all tenants.';
            END IF;
            INSERT INTO outbox.webhook_change (webhook_id, retry, skip, reason, skip_number)
            SELECT destination, false, event, error, number WHERE is_skipped;
        WHEN 'inbox' THEN
            UPDATE outbox.inbox_parked AS p SET state = 'dead', skipped = true, failed_at = clock_timestamp(), next_attempt_at = NULL, last_error = error
             WHERE inbox_id = destination AND state = 'parked' AND $3 = coalesce(message_id, '#' || id::text);
            is_skipped := FOUND;
        WHEN 'pull' THEN
            RAISE feature_not_supported USING MESSAGE = 'a pull has no pending events to skip', DETAIL = 'Its pending rows are at the source.',
                  HINT = 'If you mark or delete the row there, its event is never sent.';
    END CASE;
    IF NOT is_skipped THEN
        RAISE WARNING '% "%" has no pending event %', kind, name, left(event_id, 100) USING HINT = 'outbox.trace_event() shows where an event is.';
    ELSIF kind <> 'relay' THEN      -- outbox.skip_relay_event() logs it
        RAISE LOG 'outbox_relay: event % of % "%" was skipped by %', event_id, kind, name, session_user
              USING DETAIL = coalesce(reason, 'No reason was given.');
    END IF;
    RETURN is_skipped;
END
$$;
COMMENT ON FUNCTION outbox.skip_event IS
    'Makes a pending event of a relay, webhook or inbox a dead letter, and releases its key. One that is in flight may still '
    'arrive. Returns false if it is not pending. Errors: undefined_object, invalid_parameter_value, null_value_not_allowed, '
    'feature_not_supported for a pull.';

CREATE OR REPLACE FUNCTION outbox.relay_to_drain(kind text, name text) RETURNS text
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF kind = 'relay' THEN
        RETURN name;
    ELSIF kind <> 'webhook' THEN
        RAISE invalid_parameter_value USING MESSAGE = format('a destination of kind "%s" cannot be drained', kind),
              HINT = 'Use relay or webhook. The pending events of an inbox or pull are on another server.';
    ELSIF NOT EXISTS (SELECT FROM outbox.webhook AS w WHERE w.name = $2) THEN
        RAISE undefined_object USING MESSAGE = format('webhook "%s" does not exist', name), HINT = 'outbox.webhooks lists the webhooks.';
    END IF;
    RETURN (SELECT r.name FROM outbox.relay AS r WHERE outbox.relay_kind(options) = 'webhooks');
END
$$;
COMMENT ON FUNCTION outbox.relay_to_drain IS 'Internal. Returns the relay that reads the log for a destination.';

-- Without a SET clause: a procedure that has one cannot end its transactions.
CREATE OR REPLACE PROCEDURE outbox.drain_destination(kind text, name text, timeout interval DEFAULT '1 minute')
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_drain_destination';
COMMENT ON PROCEDURE outbox.drain_destination IS
    'Waits until every event that was committed before the call is delivered or dead at a webhook, or settled at a relay. '
    'Errors: object_not_in_prerequisite_state on timeout, active_sql_transaction inside a transaction block or function, '
    'undefined_object, invalid_parameter_value.';
