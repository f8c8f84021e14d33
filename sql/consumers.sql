-- outbox.receive() and ack_events() in one session.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE ROLE regress_consumer;
CREATE ROLE regress_stranger;
GRANT USAGE ON SCHEMA outbox TO regress_consumer, regress_stranger;
CREATE FUNCTION pg_temp.emit(key text, n integer) RETURNS void LANGUAGE sql AS $$
    SELECT outbox.emit('received.t', to_jsonb(n), 'thing', key, event_id => ('00000000-0000-0000-0000-' || lpad(n::text, 12, '0'))::uuid)
$$;
CREATE FUNCTION pg_temp.next(max_events integer DEFAULT 100) RETURNS text LANGUAGE sql AS $$
    SELECT coalesce(string_agg(entity_id || payload, ' '), 'none') FROM outbox.receive('c', max_events)
$$;
CREATE FUNCTION pg_temp.ack(handled integer[], failed integer DEFAULT NULL) RETURNS integer LANGUAGE sql AS $$
    SELECT outbox.ack_events('c', array_agg(lpad(n::text, 32, '0')::uuid), lpad(failed::text, 32, '0')::uuid,
                             CASE WHEN failed IS NOT NULL THEN 'it broke' END)
      FROM unnest(handled) AS n
$$;
\pset tuples_only on
\pset format unaligned

-- Options
SELECT outbox.create_relay('c', '{"consumer": "regress_nobody"}');
SELECT outbox.create_relay('c', '{"consumer": ""}');
SELECT outbox.create_relay('c', '{"consumer": "regress_consumer", "handler": "f"}');
SELECT outbox.create_relay('c', '{"consumer": "regress_consumer", "max_rate": 5}');
SELECT outbox.create_relay('c', '{"consumer": "regress_consumer", "event_types": "received.*", "max_attempts": 2}');
SELECT outbox.declare_queue('c', 'q');

-- Misuse
SELECT outbox.receive('missing');
SELECT outbox.receive('default');
SELECT outbox.receive(NULL);
SELECT outbox.receive('c', 0);
SELECT outbox.receive('c', 10001);
SELECT outbox.receive('c', wait => '-1 s');
SELECT outbox.receive('c', wait => '61 s');
SELECT pg_temp.ack('{1}');
SELECT pg_temp.ack('{}', 1);
BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT outbox.receive('c'); ROLLBACK;
BEGIN READ ONLY; SELECT outbox.receive('c'); ROLLBACK;
SET ROLE regress_stranger;
SELECT outbox.receive('c');
SELECT pg_temp.ack('{1}');
RESET ROLE;

-- An empty batch can be acknowledged, and takes no transaction ID.
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{}'), pg_current_xact_id_if_assigned(); COMMIT;

SELECT count(pg_temp.emit(key, n::integer)) FROM unnest('{a, b, a, b, a}'::text[]) WITH ORDINALITY AS e (key, n);
SELECT FROM outbox.emit('other', '{}');

-- The rows are those of the log. With discarded caches, to_jsonb() reads a row's column names after they are freed.
SELECT sum((to_json(r)::jsonb - 'slice' = (SELECT to_json(e)::jsonb - 'slice' FROM outbox.event AS e WHERE id = r.id))::integer)
  FROM outbox.receive('c') AS r;

-- Events come again without an ack, and after a rollback.
SET ROLE regress_consumer;
SELECT count(*) FROM outbox.receive('c');
BEGIN; SELECT count(*) FROM outbox.receive('c'); SELECT pg_temp.ack('{1, 2, 3, 4, 5}'); ROLLBACK;
RESET ROLE;
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.next(); ROLLBACK;
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{}', 9); ROLLBACK;
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{1}', 2); SELECT pg_temp.ack('{3}'); ROLLBACK;
BEGIN; SELECT pg_temp.next(); PREPARE TRANSACTION 'received';

-- A batch follows savepoints.
BEGIN;
SAVEPOINT before_receive;
SELECT pg_temp.next(1);
ROLLBACK TO before_receive;
SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory';
SELECT pg_temp.next(1);
SAVEPOINT before_ack;
SELECT pg_temp.ack('{1}');
ROLLBACK TO before_ack;
SELECT pg_temp.ack('{1}');
SELECT pg_temp.next(1);
COMMIT;

-- A batch holds no lock on the log.
BEGIN;
SELECT pg_temp.next();
SELECT count(*) FROM pg_locks JOIN pg_class AS c ON c.oid = relation
 WHERE pid = pg_backend_pid() AND relnamespace = 'outbox'::regnamespace AND relname ~ '^(event|progress)_';

-- This acknowledges b2, and parks a3. b4 comes again, and a5 waits for a3.
SELECT pg_temp.ack('{2}', 3);
-- The retry would be due in a second, which a slow server takes to reach the next statement.
UPDATE outbox.parked SET next_attempt_at = next_attempt_at + interval '1 hour';
SELECT pg_temp.next();
SELECT pg_temp.ack('{4}');
SELECT entity_id, payload, state, reason, attempts, last_error FROM outbox.parked ORDER BY id;
SELECT outbox.retry_now('relay', 'c');
COMMIT;

-- A retry brings the rest of its key along. After its last attempt, the key goes on.
SELECT pg_temp.emit('a', 6);
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{}', 3); COMMIT;
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{5, 6}'); COMMIT;
SELECT kind, name, error FROM outbox.dead_letters WHERE name = 'c';
SELECT outbox.resend('relay', 'c');
BEGIN; SELECT entity_id || payload FROM outbox.receive('c', wait => '60 s'); SELECT pg_temp.ack('{3}'); COMMIT;

-- A client's own events wait for its commit.
BEGIN;
SELECT pg_temp.emit('a', 7);
SELECT pg_temp.next();
SELECT pg_temp.ack('{}');
COMMIT;
BEGIN;
SELECT pg_temp.emit('a', 8);
SELECT pg_temp.next();
SELECT pg_temp.emit('a', 9);
SELECT pg_temp.ack('{7}');
COMMIT;

-- A skipped event is left out, and a paused relay returns nothing.
SELECT outbox.skip_event('relay', 'c', '00000000-0000-0000-0000-000000000008', 'a test');
SELECT outbox.pause_destination('relay', 'c');
SELECT pg_temp.next();
SELECT outbox.resume_destination('relay', 'c');
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{9}'); COMMIT;
SELECT state, confirmed, refused, parked, dead, backlog, order_breaks FROM outbox.stats() WHERE relay = 'c';

SELECT outbox.discard_dead('relay', 'c', older_than => '0');
SELECT outbox.drop_relay('c');
DROP OWNED BY regress_consumer, regress_stranger;
DROP ROLE regress_consumer, regress_stranger;
