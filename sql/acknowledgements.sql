-- outbox.ack_events(), and the batches that a statement gets if it can hide or reorder events.
CREATE EXTENSION outbox_relay;
CREATE FUNCTION pg_temp.id(n bigint) RETURNS uuid LANGUAGE sql RETURN lpad(n::text, 32, '0')::uuid;
CREATE FUNCTION pg_temp.next() RETURNS text LANGUAGE sql AS $$
    SELECT string_agg(entity_id || payload, ' ') FROM outbox.receive('c', wait => '60 s')
$$;
CREATE FUNCTION pg_temp.ack(handled integer[], failed integer DEFAULT NULL, error text DEFAULT NULL) RETURNS integer LANGUAGE sql AS $$
    SELECT outbox.ack_events('c', array_agg(pg_temp.id(n)), pg_temp.id(failed), error) FROM unnest(handled) AS n
$$;
CREATE TEMP TABLE thing AS SELECT 'a' AS name;
CREATE TEMP VIEW failures AS SELECT entity_id || payload, attempts, last_error FROM outbox.parked ORDER BY id;
\pset tuples_only on
\pset format unaligned
\set SHOW_CONTEXT never
SELECT FROM outbox.create_relay('c', jsonb_build_object('consumer', current_user, 'event_types', 'named', 'max_attempts', 1));
SELECT count(outbox.emit('named', to_jsonb(n), 'thing', key, event_id => pg_temp.id(n)))
  FROM unnest('{a, b, a, c}'::text[]) WITH ORDINALITY AS e (key, n);
\set events 'outbox.receive(''c'', wait => ''60 s'')'
-- The number of events that clients have received since the last call.
CREATE TEMP SEQUENCE counted MINVALUE 0;
CREATE FUNCTION pg_temp.received() RETURNS bigint LANGUAGE sql AS $$
    SELECT -last_value + setval('counted', published) FROM counted, outbox.stats() WHERE relay = 'c'
$$;
-- A retry would be due in a second, which a slow server takes to reach the next statement.
\set put_off 'UPDATE outbox.parked SET next_attempt_at = next_attempt_at + interval ''1 hour'';'
\set count 'ROLLBACK; SELECT pg_temp.received();'

-- A statement that shows its events in order gets the whole batch, even if it stops early.
BEGIN; SELECT FROM :events; :count
BEGIN; SELECT FROM :events LIMIT 1; :count
BEGIN; SELECT FROM :events WITH ORDINALITY ORDER BY ordinality; :count
BEGIN; WITH e AS (SELECT payload, id FROM :events) SELECT FROM e ORDER BY id; :count
BEGIN; SELECT FROM :events AS e, lower(e.entity_id); :count
BEGIN; INSERT INTO thing SELECT entity_id FROM :events; :count
BEGIN; SELECT pg_temp.next(); :count
BEGIN; DECLARE batch CURSOR FOR SELECT FROM :events; FETCH 3 batch; CLOSE batch; :count
BEGIN; SELECT (SELECT name FROM thing WHERE name = entity_id LIMIT 1) FROM :events; :count
BEGIN; DO $$ DECLARE e record; BEGIN SELECT * INTO e FROM outbox.receive('c', wait => '60 s'); END $$; :count

-- One that can hide or reorder them gets one event of each key, from its first batch on.
BEGIN; SELECT FROM :events JOIN thing ON name = entity_id; :count
BEGIN; SELECT FROM :events ORDER BY id DESC; :count
BEGIN; WITH e AS (SELECT * FROM :events) SELECT FROM e WHERE entity_id = 'a'; :count
BEGIN; SELECT FROM (SELECT :events AS e) AS s WHERE (e).entity_id = 'a'; :count
BEGIN; SELECT count(*) FILTER (WHERE entity_id = 'a') FROM :events; :count
BEGIN; SELECT generate_series(4, payload::text::integer) FROM :events; :count
BEGIN; SELECT ARRAY(SELECT entity_id FROM :events OFFSET 1); :count
BEGIN; SELECT payload FROM :events ORDER BY id DESC; SELECT pg_temp.ack('{4, 2, 1}'); SELECT pg_temp.next(); ROLLBACK;

-- What a LIMIT has cut off comes again. A failure needs no message.
BEGIN; SELECT FROM :events LIMIT 2; SELECT pg_temp.ack('{1}', 2); :put_off SELECT pg_temp.next(); TABLE failures; ROLLBACK;

-- A join with no rows does not call receive().
BEGIN; SELECT FROM :events JOIN thing ON false; SELECT pg_temp.ack('{}'); COMMIT;

-- Misuse leaves the batch open. IDs may repeat, and come in any order.
SELECT pg_temp.ack('{1}');
\set ON_ERROR_ROLLBACK on
BEGIN;
SELECT pg_temp.next();
SELECT pg_temp.ack('{1, 9}');
SELECT pg_temp.ack('{1}', 9);
SELECT pg_temp.ack('{1, NULL}');
SELECT outbox.ack_events('c', array_fill(pg_temp.id(1), '{100001}'));
SELECT pg_temp.ack('{1}', 1);
SELECT pg_temp.ack('{3}');
SELECT pg_temp.ack('{3}', 1);
SELECT pg_temp.ack('{}', 3);
SELECT pg_temp.ack('{3, 1, 3}');
SELECT pg_temp.next();
ROLLBACK;
\set ON_ERROR_ROLLBACK off

-- After an error of order, any query gets one event of each key, until it acknowledges them all.
BEGIN; SELECT pg_temp.next(); SELECT pg_temp.ack('{1, 2, 4}'); ROLLBACK;

-- A failure acknowledges only the named events.
BEGIN; SELECT FROM :events; SELECT pg_temp.ack('{4}', 2, 'broke'); :put_off SELECT pg_temp.next(); TABLE failures; ROLLBACK;

-- Neither postponing nor a rollback counts as leaving an event out.
BEGIN; SELECT pg_temp.next(), pg_temp.ack('{}', error => 'busy') FROM generate_series(1, 4); COMMIT;
SELECT last_error, refused FROM outbox.stats() WHERE relay = 'c';
BEGIN; SELECT pg_temp.next(), pg_temp.ack('{}') FROM generate_series(1, 2); ROLLBACK;

-- The first event fails when it is left out three times.
SELECT pg_temp.next(), pg_temp.ack('{}');
SELECT pg_temp.next(), pg_temp.ack('{2}');
SELECT pg_temp.next(), pg_temp.ack('{}');
TABLE failures;
SELECT FROM outbox.skip_event('relay', 'c', pg_temp.id(1)::text);

-- If the query hides them all, they fail together, except for one that has come meanwhile.
\set hide_all 'SELECT outbox.ack_events(''c'', array_agg(event_id)) FROM ' :events ' WHERE entity_id = ''z'';'
:hide_all
:hide_all
SELECT FROM outbox.emit('named', '5', 'thing', 'd');
:hide_all
SELECT outbox.ack_events('c', array_agg(event_id)), string_agg(entity_id || payload, ' ') FROM :events;

SELECT outbox.discard_dead('relay', 'c', older_than => '0');
SELECT outbox.drop_relay('c');
DROP VIEW failures;
DROP EXTENSION outbox_relay;
