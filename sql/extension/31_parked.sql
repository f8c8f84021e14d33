
-- The parked and dead events of relays.

CREATE OR REPLACE VIEW outbox.blocked_keys AS
    SELECT r.name AS relay,
           head.entity_type,
           coalesce(head.ordering_key, head.entity_id) AS ordering_key,
           head.id,
           head.state,
           head.reason,
           head.since,
           k.waiting,
           head.next_attempt_at,
           head.last_error
      FROM (SELECT relay_id, min(id) AS id, count(*) - 1 AS waiting
              FROM outbox.parked
             WHERE key_hash IS NOT NULL AND (state = 'parked' OR blocking)
             GROUP BY relay_id, key_hash) AS k
      JOIN outbox.parked AS head USING (relay_id, id)
      JOIN outbox.relay AS r USING (relay_id);
COMMENT ON VIEW outbox.blocked_keys IS
    'The ordering keys that wait for a parked event, or for a dead one that blocks. Each row has the blocking event and the '
    'number of events behind it.';

-- The next four functions lock the relay's parked events until the transaction ends, so that no lane sends or changes them
-- meanwhile. A skipped event must keep its row until the relay has passed it in the log, or it would be sent from there.
CREATE OR REPLACE FUNCTION outbox.retry_relay_events(relay text) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_retry_relay_events';
COMMENT ON FUNCTION outbox.retry_relay_events IS
    'Internal. Makes the parked events of a relay due now. For each unroutable routing key, one event is tried first. Returns '
    'their number, excluding events that wait behind another.';

CREATE OR REPLACE FUNCTION outbox.resend_relay_events(relay text, id bigint) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_resend_relay_events';
COMMENT ON FUNCTION outbox.resend_relay_events IS
    'Internal. Resends one dead event of a relay, or with null all except skipped ones, and returns their number. Errors: '
    'object_not_in_prerequisite_state if that event was skipped and the relay has not passed it in the log.';

CREATE OR REPLACE FUNCTION outbox.discard_relay_events(relay text, id bigint, reason text, older_than interval) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_discard_relay_events';
COMMENT ON FUNCTION outbox.discard_relay_events IS
    'Internal. Deletes one parked or dead event of a relay, or with null those that have been dead for longer than older_than. '
    'Logs the caller and reason, and returns their number. Errors: those of outbox.resend_relay_events().';

CREATE OR REPLACE FUNCTION outbox.skip_relay_event(relay text, id bigint, reason text) RETURNS boolean
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_skip_relay_event';
COMMENT ON FUNCTION outbox.skip_relay_event IS
    'Internal. Marks a pending or parked event as dead, releases its key, and logs the caller and reason. Returns false if the '
    'event is already delivered or dead.';

-- A new argument of outbox.drop_relay() would make grants by its name ambiguous.
CREATE OR REPLACE FUNCTION outbox.force_drop_relay(name text) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    deleted bigint;
BEGIN
    IF name IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'name must not be null', HINT = 'outbox.destinations lists the relays.';
    END IF;
    -- This call is made for its locks: until the commit, no lane can park another event.
    PERFORM outbox.retry_relay_events(name);
    DELETE FROM outbox.parked AS p USING outbox.relay AS r WHERE p.relay_id = r.relay_id AND r.name = $1;
    GET DIAGNOSTICS deleted = ROW_COUNT;
    PERFORM outbox.drop_relay(name);
    RAISE LOG 'outbox_relay: relay "%" was dropped with % parked or dead events by %', name, deleted, session_user;
    RETURN deleted;
END
$$;
COMMENT ON FUNCTION outbox.force_drop_relay IS
    'Removes a relay with its pending events, and deletes its parked and dead ones. Logs the caller, and returns their number. Errors: '
    'undefined_object, null_value_not_allowed.';
