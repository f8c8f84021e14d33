-- "serialize": "commit": events wait for the end of the transaction and keep their order.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE SCHEMA capture_at_commit;
SET search_path = capture_at_commit;
\pset format unaligned
\pset tuples_only on
-- The events since the last call.
CREATE TABLE mark AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS SETOF text LANGUAGE sql AS $$
    WITH moved AS (UPDATE mark SET id = (SELECT coalesce(max(id), 0) FROM outbox.event))
    SELECT concat_ws(' ', event_type, entity_id, initiator_id, payload) FROM outbox.event WHERE id > (TABLE mark) ORDER BY id $$;

CREATE TABLE t (id int PRIMARY KEY, body text);
CREATE TABLE plain (id int PRIMARY KEY);
SELECT outbox.track('plain') ->> 'entity';
SELECT outbox.track('t', '{"enrich": {"rows": "SELECT count(*) FROM t"}, "initiator_id_setting": "app.who"}') -> 'serialize';
SELECT outbox.alter_rule('t', '{"serialize": "commit"}') -> 'serialize';

-- Queries see the state at commit; settings are those of the change. Neither a staging table nor SET CONSTRAINTS flushes.
BEGIN;
SET LOCAL app.who = 'ada';
INSERT INTO t VALUES (1);
SET LOCAL app.who = 'ben';
INSERT INTO plain VALUES (1);
SELECT outbox.emit('t.seen', '{}', 't', '1', event_id => 'c0000000-0000-4000-8000-000000000001') FROM generate_series(1, 2);
CREATE TEMP TABLE staging (id serial PRIMARY KEY);
TRUNCATE staging;
DROP TABLE staging;
SET CONSTRAINTS ALL IMMEDIATE;
INSERT INTO t VALUES (2);
UPDATE t SET body = 'b' WHERE id = 1;
SELECT count(*) FROM news();
COMMIT;
SELECT news();

-- A test reads pending events before ROLLBACK.
BEGIN;
INSERT INTO t VALUES (3);
SELECT outbox.flush(), outbox.flush();
SELECT news();
ROLLBACK;
SELECT count(*) FROM news();

-- A savepoint takes back changes and flushes, also when the queue has spilled to disk.
BEGIN;
SAVEPOINT a;
INSERT INTO t VALUES (-1);
ROLLBACK TO a;
INSERT INTO t VALUES (3);
SAVEPOINT b;
SAVEPOINT c;
SET debug_discard_caches = 0; -- too many rows for slow_discard
INSERT INTO t SELECT i, repeat('x', 1500) FROM generate_series(100, 4099) AS i;
RELEASE c;
SELECT outbox.flush();
ROLLBACK TO b;
INSERT INTO t VALUES (4);
SAVEPOINT d;
CLOSE ALL;
ROLLBACK TO d;
COMMIT;
SELECT news();

-- DDL writes pending events first, while their rows and TOAST values can be read.
ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
BEGIN;
INSERT INTO t VALUES (5, repeat('x', 10000));
TRUNCATE t;
INSERT INTO t VALUES (6, '6');
ALTER TABLE t ALTER body TYPE int USING body::int;
INSERT INTO t VALUES (7, 7);
COMMIT;
SELECT replace(news(), repeat('x', 10000), '<long>');

-- Each commit of a procedure writes its events.
DO $$ BEGIN
    INSERT INTO t VALUES (8); COMMIT;
    INSERT INTO t VALUES (-1); ROLLBACK;
    INSERT INTO t VALUES (9);
END $$;
SELECT news();

-- An error fails the commit, or is recorded.
SELECT outbox.alter_rule('t', '{"enrich": {"rows": null, "q": "1 / $1.body"}}') -> 'enrich';
BEGIN;
INSERT INTO t SELECT 10 + i, 4 - i FROM generate_series(0, 4) AS i;
COMMIT;
SELECT count(*) FROM t WHERE id >= 10;
SELECT outbox.alter_rule('t', '{"on_failure": "record"}') -> 'on_failure';
INSERT INTO t VALUES (10, 0), (11, 1);
ALTER TABLE t RENAME id TO key;
SELECT outbox.alter_rule('t', '{"enrich": null}') -> 'enrich';
SELECT entity_id, reason FROM outbox.reconcile('t');
SELECT news();

-- One executor for many rows gives the results of one for each row.
CREATE TABLE n AS SELECT i, i % 3 AS m FROM generate_series(1, 30) AS i;
CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id);
CREATE TABLE part_1 PARTITION OF parted FOR VALUES IN (2, 4);
CREATE TABLE part_2 PARTITION OF parted DEFAULT;
CREATE FUNCTION agreeing(query text) RETURNS bigint LANGUAGE sql AS $$
    TRUNCATE parted;
    SELECT outbox.track('parted', jsonb_build_object('serialize', 'commit', 'data_query', query)), news();
    INSERT INTO parted SELECT generate_series(1, 6);
    SELECT outbox.flush();
    SELECT count(*) FROM outbox.event AS e, outbox.preview('parted', 'insert', NULL, jsonb_build_object('id', e.entity_id)) AS p
     WHERE e.id > (TABLE mark) AND e.payload::text = p.payload::text $$;
SELECT outbox.track('parted') ->> 'entity';
SELECT agreeing(query) FROM unnest(ARRAY[
    'SELECT ARRAY(SELECT i FROM n WHERE i <= $1.id ORDER BY i DESC) AS sorted, ''$1'' AS text; -- $2',
    'WITH c AS MATERIALIZED (SELECT * FROM n WHERE i > $1.id) SELECT count(*) FROM c JOIN c AS d USING (m)',
    'SELECT count(*) FROM n WHERE i NOT IN (SELECT generate_series(1, $1.id))',
    'SELECT m, sum(i * $1.id) FROM n GROUP BY m ORDER BY m OFFSET $1.id % 3 LIMIT 1',
    'SELECT max($1.id) FROM n',
    'SELECT 1 AS constant']) AS query;
\set VERBOSITY terse
SELECT agreeing('SELECT i FROM n WHERE i < $1.id');

SET client_min_messages = warning;
DROP SCHEMA capture_at_commit CASCADE;
