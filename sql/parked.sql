-- Decisions about events that did not get through: outbox.skip_event, resend, discard_dead, retry_now. No broker is set here: nothing is sent.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
DELETE FROM outbox.parked;
RESET client_min_messages;
\set SHOW_CONTEXT never
SELECT coalesce(max(id), 0) AS start FROM outbox.event \gset
CREATE TEMP VIEW aside AS
    SELECT event_type, entity_id, payload, state, reason, attempts, next_attempt_at IS NOT NULL AS has_next, late, blocking,
           key_hash IS NOT NULL AS ordered, routing_key, regexp_replace(last_error, 'by .*:', 'by somebody:') AS last_error
      FROM outbox.parked ORDER BY id;

SELECT outbox.emit('order.placed', '{"total": 10}', 'order', '1') IS NOT NULL AS emitted;
SELECT outbox.emit('order.paid', '{}', 'order', '1') IS NOT NULL AS emitted;
SELECT outbox.emit('ping', '1', headers => '{"a": 1}') IS NOT NULL AS emitted;
SELECT id AS placed, event_id AS placed_id FROM outbox.event WHERE id > :start AND event_type = 'order.placed' \gset
SELECT id AS paid, event_id AS paid_id FROM outbox.event WHERE id > :start AND event_type = 'order.paid' \gset
SELECT id AS ping, event_id AS ping_id FROM outbox.event WHERE id > :start AND event_type = 'ping' \gset

-- An event of the log is given up: a dead row with a full copy, by the relay's routing key.
SELECT outbox.alter_relay('default', '{"routing_key": "{entity_type}.{event_type}"}');
SELECT outbox.skip_event('relay', 'default', :'placed_id', 'test data');
SELECT outbox.skip_event('relay', 'default', :'ping_id', 'not needed');
SELECT * FROM aside;
SELECT count(*) FROM outbox.parked p JOIN outbox.event e USING (id, xid, event_id, event_type, initiator_type, created_at)
 WHERE id > :start AND p.payload::text = e.payload::text AND p.headers IS NOT DISTINCT FROM e.headers;
-- Neither blocks its key.
SELECT count(*) FROM outbox.blocked_keys;

-- What cannot be skipped.
\set VERBOSITY terse
SELECT outbox.skip_event('relay', 'nobody', :'paid_id', 'x');
SELECT outbox.skip_event('relay', 'default', '00000000-0000-0000-0000-000000000000', 'x');
SELECT outbox.skip_event('relay', 'default', NULL, 'x');
\set VERBOSITY sqlstate
SELECT outbox.skip_event('relay', 'default', :'placed_id', 'again');

-- Until the relay has passed it in the log its row stays as it is: the event would be sent from there, too.
SELECT outbox.discard_dead('relay', 'default', :'placed_id');
SELECT outbox.discard_dead('relay', 'default', :'paid_id');
SELECT outbox.resend('relay', 'default', :'placed_id');
\set VERBOSITY default
SELECT outbox.discard_dead('relay', 'default', older_than => '0');
SELECT outbox.resend('relay', 'default');
UPDATE outbox.parked SET id = id - 1000000000; -- of events that the log does not have any more
SELECT :placed - 1000000000 AS placed, :paid - 1000000000 AS paid, :ping - 1000000000 AS ping \gset

-- Dead ones are sent after all. One with a key is late: its key went on without it.
SELECT outbox.resend('relay', 'default', :'placed_id');
-- Without an id, those that somebody gave up are left alone.
SELECT outbox.resend('relay', 'default');
SELECT outbox.resend('relay', 'default', :'ping_id');
SELECT event_type, state, reason, attempts, late, blocking FROM aside;
-- It is the first of its key now, and a parked event can be skipped as well.
SELECT relay, entity_type, ordering_key, id = :placed AS is_placed, state, reason, waiting, next_attempt_at, last_error LIKE 'skipped%' AS has_error
  FROM outbox.blocked_keys;
\set VERBOSITY sqlstate
SELECT outbox.resend('relay', 'default', :'placed_id');
SELECT outbox.resend('relay', 'default', :'paid_id');
SELECT outbox.resend('relay', 'nobody');
\set VERBOSITY default
SELECT outbox.skip_event('relay', 'default', :'placed_id', 'still not wanted');
SELECT event_type, state, reason FROM aside;

-- What a lane has parked. Attempts that are not due are made so; what waits for another is not counted.
UPDATE outbox.parked SET state = 'parked', reason = 'refused', attempts = 3, next_attempt_at = now() + interval '1 hour' WHERE id = :placed;
UPDATE outbox.parked SET reason = 'unroutable', next_attempt_at = now() + interval '1 hour' WHERE id = :ping;
INSERT INTO outbox.parked SELECT (jsonb_populate_record(p, jsonb_build_object('id', :paid, 'event_id', :'paid_id', 'reason', 'waiting', 'next_attempt_at', NULL))).*
  FROM outbox.parked p WHERE id = :placed;
SELECT outbox.retry_now('relay', 'default');
SELECT event_type, reason, next_attempt_at <= now() AS due FROM outbox.parked ORDER BY id;
SELECT ordering_key, reason, waiting FROM outbox.blocked_keys;
SELECT outbox.retry_now('relay', 'nobody');
SELECT outbox.retry_now('relay', NULL);

-- A dead one keeps its key waiting where its owner wants that; resent, it is not late.
UPDATE outbox.parked SET state = 'dead', blocking = true, late = false WHERE id = :placed;
SELECT state, reason, waiting FROM outbox.blocked_keys;
SELECT outbox.resend('relay', 'default', :'placed_id');
SELECT event_type, state, reason, late, blocking FROM outbox.parked WHERE id = :placed;
UPDATE outbox.parked SET state = 'dead', blocking = true WHERE id = :placed;
SELECT outbox.skip_event('relay', 'default', :'placed_id', 'enough');
SELECT event_type, state, reason, late, blocking FROM outbox.parked WHERE id = :placed;

-- Discarded: all dead ones, or one by its ID. A parked one must be skipped first. Counted in outbox.stats(), if it commits.
SELECT discarded AS before FROM outbox.stats() WHERE relay = 'default' \gset
BEGIN;
SELECT outbox.discard_dead('relay', 'default', older_than => '0');
ROLLBACK;
SELECT outbox.discard_dead('relay', 'default', reason => 'spring cleaning', older_than => '0');
\set VERBOSITY sqlstate
SELECT outbox.discard_dead('relay', 'default', :'ping_id');
\set VERBOSITY default
SELECT outbox.skip_event('relay', 'default', :'ping_id'), outbox.discard_dead('relay', 'default', :'ping_id');
SELECT outbox.skip_event('relay', 'default', :'paid_id'), outbox.discard_dead('relay', 'default', :'paid_id', NULL);
SELECT discarded - :before AS discarded, parked, dead FROM outbox.stats() WHERE relay = 'default';
\set VERBOSITY sqlstate
SELECT outbox.discard_dead('relay', 'default', :'paid_id');
\set VERBOSITY default
SELECT outbox.discard_dead('relay', NULL);

SELECT outbox.alter_relay('default', '{"routing_key": null}');
