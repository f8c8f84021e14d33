-- "coalesce": at most one event per entity and transaction.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE SCHEMA capture_coalesce;
SET search_path = capture_coalesce;
\pset format unaligned
\pset tuples_only on
-- The events since the last call.
CREATE TABLE mark AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS SETOF text LANGUAGE sql AS $$
    WITH moved AS (UPDATE mark SET id = (SELECT coalesce(max(id), 0) FROM outbox.event))
    SELECT concat_ws(' ', event_type, entity_id, initiator_id, payload) FROM outbox.event WHERE id > (TABLE mark) ORDER BY id $$;

CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, n int, deleted_at date);
CREATE TABLE plain (id int PRIMARY KEY);
SELECT outbox.track('plain') ? 'coalesce';
SELECT outbox.track('t', '{"coalesce": true, "initiator_id_setting": "app.who"}') -> 'coalesce';

-- Insert and update; insert and delete; insert and soft delete.
BEGIN;
INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0);
UPDATE t SET n = 1;
DELETE FROM t WHERE id = 5;
UPDATE t SET deleted_at = '2025-01-01' WHERE id = 6;
SELECT news();
COMMIT;
SELECT news();

-- Two updates; there and back; update and delete; delete and insert. The last change names the initiator.
BEGIN;
SET LOCAL app.who = 'ada';
UPDATE t SET n = 2 WHERE id < 4;
DELETE FROM t WHERE id = 4;
SET LOCAL app.who = 'ben';
UPDATE t SET n = 3 WHERE id = 1;
UPDATE t SET n = 1 WHERE id = 2;
DELETE FROM t WHERE id = 3;
INSERT INTO t VALUES (4, 9);
SET LOCAL app.who = 'nobody';
COMMIT;
SELECT news();

-- A new key is a new entity, also when one row takes the key of another.
UPDATE t SET id = id + 1 WHERE id <= 2;
SELECT news();

-- A merged event has the position of its first change.
BEGIN;
INSERT INTO plain VALUES (1);
UPDATE t SET n = 10 WHERE id = 4;
SELECT outbox.emit('t.seen', '{}', 't', '4') IS NOT NULL;
UPDATE t SET n = 10 WHERE id = 3;
INSERT INTO plain VALUES (2);
UPDATE t SET n = 11 WHERE id = 4;
COMMIT;
SELECT news();

-- Savepoints, also around a flush. After a flush, the entity gets a second event.
BEGIN;
UPDATE t SET n = 12 WHERE id = 4;
SAVEPOINT s;
UPDATE t SET n = 13 WHERE id = 4;
SELECT outbox.flush();
ROLLBACK TO s;
UPDATE t SET n = 14 WHERE id = 4;
SELECT outbox.flush();
UPDATE t SET n = 15 WHERE id = 4;
COMMIT;
SELECT news();

-- The trigger of one row changes another, whose own trigger has not fired yet.
CREATE FUNCTION touch_next() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE t SET n = n + 100 WHERE id = 4; RETURN NULL; END';
CREATE TRIGGER touch_next AFTER UPDATE ON t FOR EACH ROW WHEN (NEW.id = 3) EXECUTE FUNCTION touch_next();
UPDATE t SET n = n + 1 WHERE id IN (3, 4);
DROP TRIGGER touch_next ON t;
SELECT news();

-- Conditions, ignored columns, masks and queries see the first and the last version.
CREATE TABLE keyed (id int PRIMARY KEY, kind text, secret text, seen int, body text);
ALTER TABLE keyed ALTER body SET STORAGE EXTERNAL;
INSERT INTO keyed VALUES (1, 'a', 'x', 0, repeat('x', 10000)), (2, 'a', 'x', 0, ''), (3, 'b', 'x', 0, ''), (4, 'a', 'x', 0, '');
SELECT outbox.track('keyed', '{"coalesce": true, "condition": "kind = ''a''", "ignore": ["seen"], "mask": {"secret": "redact"},
    "exclude": ["body"], "enrich": {"grew": "length($1.body) - length($2.body)"}, "variant": "$1.kind"}') -> 'serialize';
BEGIN;
UPDATE keyed SET kind = 'b', seen = 1;
UPDATE keyed SET kind = 'a' WHERE id <> 4;
UPDATE keyed SET secret = 'y', body = body || 'y' WHERE id = 1;
COMMIT;
SELECT news();

-- A row moves between partitions, whose columns are in another order.
CREATE TABLE parts (id int, region text, n int, PRIMARY KEY (id, region)) PARTITION BY LIST (region);
CREATE TABLE east PARTITION OF parts FOR VALUES IN ('east');
CREATE TABLE west (n int, gone int, region text NOT NULL, id int NOT NULL);
ALTER TABLE west DROP gone;
ALTER TABLE parts ATTACH PARTITION west FOR VALUES IN ('west');
INSERT INTO parts VALUES (1, 'east', 0);
ALTER TABLE parts ADD since int DEFAULT 7;
SELECT outbox.track('parts', '{"coalesce": true, "entity_id": "id"}') -> 'entity_id';
BEGIN;
UPDATE parts SET region = 'west';
UPDATE west SET n = 1;
COMMIT;
SELECT news();

-- No index keeps such an ID unique.
INSERT INTO parts VALUES (2, 'east', 0), (2, 'west', 0);

-- A recorded failure neither splits an entity's event nor overtakes it.
CREATE TABLE fragile (id int PRIMARY KEY);
SELECT outbox.track('fragile', '{"on_failure": "record", "enrich": {"x": "1 / $1.id"}}') -> 'on_failure';
BEGIN;
UPDATE t SET n = 20 WHERE id = 4;
INSERT INTO fragile VALUES (0);
UPDATE t SET n = 21 WHERE id = 4;
COMMIT;
SELECT id > (SELECT max(id) FROM outbox.event) FROM outbox.capture_failure WHERE target = 'fragile'::regclass;
SELECT news();

SELECT event_type, entity_id FROM outbox.preview('t', 'update', '{"id": 1}', '{"id": 2}');

-- Refused rules.
\set VERBOSITY terse
SELECT outbox.track('t', '{"coalesce": "sometimes"}');
SELECT outbox.track('t', '{"coalesce": true, "serialize": true}');
SELECT outbox.track('t', '{"coalesce": true, "entity_id": "n"}');
CREATE TABLE manual (id int PRIMARY KEY);
CREATE TRIGGER mine AFTER INSERT ON manual FOR EACH ROW EXECUTE FUNCTION outbox.capture('{"coalesce": true}');
INSERT INTO manual VALUES (1);
SELECT outbox.alter_rule('t', '{"coalesce": false}') ? 'coalesce';

SET client_min_messages = error;
DROP SCHEMA capture_coalesce CASCADE;
