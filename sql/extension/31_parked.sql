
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

CREATE OR REPLACE FUNCTION outbox.retry(relay text) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_retry';
COMMENT ON FUNCTION outbox.retry IS
    'Older form of outbox.retry_now(). Makes the parked events of a relay due now. For each unroutable routing key, one event '
    'is tried first. Returns their number, excluding events that wait behind another. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.redrive(relay text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_redrive';
COMMENT ON FUNCTION outbox.redrive IS
    'Older form of outbox.resend(). Resends one dead event of a relay, or all except skipped ones, with fresh attempts. Returns '
    'their number. Errors: undefined_object, object_not_in_prerequisite_state if the event is not dead, or if it was skipped '
    'and the relay has not passed it in the log.';

CREATE OR REPLACE FUNCTION outbox.discard(relay text, id bigint DEFAULT NULL, reason text DEFAULT NULL, older_than interval DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_discard';
COMMENT ON FUNCTION outbox.discard IS
    'Older form of outbox.discard_dead(). Deletes all dead events of a relay, or the parked or dead event with that id. '
    'older_than selects events that have been in their state for longer. Logs the caller and reason, and returns their number. '
    'Errors: undefined_object, object_not_in_prerequisite_state if there is no such event, or if it was skipped and the relay '
    'has not passed it in the log.';

CREATE OR REPLACE FUNCTION outbox.skip(relay text, id bigint, reason text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_skip';
COMMENT ON FUNCTION outbox.skip IS
    'Older form of outbox.skip_event(). Marks a pending or parked event as dead, and releases its key. A message that is '
    'already in flight may still arrive. Errors: undefined_object, null_value_not_allowed, object_not_in_prerequisite_state if '
    'the event is already delivered or dead.';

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
    PERFORM outbox.retry(name);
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
