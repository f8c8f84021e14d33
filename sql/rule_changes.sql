-- Rules follow renamed and dropped columns, and outbox.alter_rule() changes single keys.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE SCHEMA rule_changes;
SET search_path = rule_changes;
\pset format unaligned
\pset tuples_only on
-- The events since the last call.
CREATE TABLE mark AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS SETOF text LANGUAGE sql AS $$
    WITH moved AS (UPDATE mark SET id = (SELECT coalesce(max(id), 0) FROM outbox.event))
    SELECT concat_ws(' ', event_type, entity_id, initiator_id, payload) FROM outbox.event WHERE id > (TABLE mark) ORDER BY id $$;

CREATE TABLE t (id int PRIMARY KEY, name text, password text, email text, updated_at int, author text) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF t DEFAULT;
SELECT outbox.alter_rule('t', '{}');
SELECT outbox.track('t', '{"exclude": ["password"], "mask": {"email": "redact"}, "initiator_id": "author"}') ->> 'entity';
SELECT outbox.alter_rule('part', '{}');
SELECT outbox.alter_rule('t', '{"initiator_id_setting": "user_id"}');
SELECT outbox.alter_rule('t', '[]');
SELECT outbox.alter_rule('t', '{"exclud": []}') IS NULL;
SELECT outbox.alter_rule('t', '{"ignore": ["name"], "watch": ["name"]}');
SELECT outbox.alter_rule('t', '{"initiator_id_setting": "data_directory"}');
SELECT jsonb_strip_nulls(outbox.alter_rule('t', '{"ignore": ["updated_at"], "initiator_id_setting": "app.who", "verbs": {"insert": "added"}}'));

-- An ignored column makes no event but stays in the payload. The setting wins over the column unless it is empty.
INSERT INTO t VALUES (1, 'a', 'secret', 'a@example.com', 1, 'ada');
UPDATE t SET updated_at = 2;
SET app.who = 'ben';
UPDATE t SET updated_at = 3, name = 'b';
RESET app.who;
DELETE FROM t;
SELECT news();

-- Exposing a hidden column is refused, unless the call names it. A disabled trigger stays disabled.
BEGIN;
SELECT outbox.track('t', '{"entity": "user"}') ->> 'entity';
ROLLBACK;
BEGIN;
ALTER TABLE t DISABLE TRIGGER USER;
SELECT outbox.alter_rule('t', '{"mask": {"name": "null"}}') -> 'mask';
SELECT outbox.alter_rule('t', '{"mask": {"email": null}}') -> 'mask';
SELECT enabled FROM outbox.rules WHERE target = 't'::regclass;
ROLLBACK;

-- A hidden column stays hidden when it swaps names with another. SQL changes only where it means the renamed column.
CREATE TABLE other (id int, name text);
INSERT INTO other VALUES (1, 'other');
SELECT outbox.alter_rule('t', $${"serialize": false, "condition": "'näme' <> NAME AND t.name <> 'name' -- name",
    "enrich": {"both": "SELECT o.name || $1.\"name\" AS name FROM other o WHERE o.id = (coalesce($1, $2)).id"}}$$) ->> 'entity';
SET session_replication_role = replica;
ALTER TABLE t RENAME name TO "Full ""name";
ALTER TABLE t RENAME password TO name;
ALTER TABLE t RENAME email TO password;
ALTER TABLE other RENAME id TO "order";
RESET session_replication_role;
SELECT rule ->> 'condition', rule #>> '{enrich,both}' FROM outbox.rules WHERE target = 't'::regclass;
SELECT count(*), count(DISTINCT tgargs) FROM pg_trigger WHERE tgrelid IN ('t'::regclass, 'part'::regclass);
INSERT INTO t VALUES (1, 'a', 'secret', 'a@example.com', 1, 'ada');
SELECT news();

ALTER TABLE t DROP name, DROP password, DROP updated_at, DROP author;
INSERT INTO t VALUES (2, 'b');
SELECT news();
-- A rule follows a renamed table, unless a replacement takes its name in the same transaction.
BEGIN;
ALTER TABLE other RENAME TO interim;
ALTER TABLE interim RENAME "order" TO id;
ALTER TABLE interim RENAME TO others;
COMMIT;
SELECT rule #>> '{enrich,both}' FROM outbox.rules WHERE target = 't'::regclass;
ALTER TABLE others RENAME TO other;
BEGIN;
ALTER TABLE other RENAME TO other_old;
CREATE TABLE other AS SELECT 3 AS id, 'replacement' AS name;
COMMIT;
INSERT INTO t VALUES (3, 'c');
SELECT news();
ALTER TABLE other DROP name;
DROP TABLE other;

-- Dropping the last listed column does not turn the list into "all columns".
CREATE TABLE listed (id int PRIMARY KEY, shown int, hidden int);
SELECT outbox.track('listed', '{"columns": ["shown"], "watch": ["shown"]}') ->> 'entity';
ALTER TABLE listed DROP shown;
INSERT INTO listed VALUES (1, 1);
UPDATE listed SET hidden = 2;
SELECT news();

-- A manually created trigger keeps its defaults.
CREATE TABLE hand (id int PRIMARY KEY, deleted_at date);
CREATE TRIGGER own AFTER UPDATE ON hand FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}');
ALTER TABLE hand RENAME deleted_at TO removed_at;
INSERT INTO hand VALUES (1);
UPDATE hand SET removed_at = '2024-01-01';
SELECT news();

-- Of several settings, the first that is not empty wins.
CREATE TABLE several_settings (id int PRIMARY KEY, author text);
SELECT outbox.track('several_settings', '{"initiator_id_setting": ["app.a", "app.a"]}');
SELECT outbox.track('several_settings', '{"initiator_id_setting": []}');
SELECT outbox.track('several_settings', '{"initiator_type_setting": ["app.a", "data_directory"]}');
SELECT rule -> 'initiator_id_setting' AS id, rule -> 'initiator_type_setting' AS type
  FROM outbox.track('several_settings', '{"initiator_id": "author", "initiator_id_setting": ["app.a", "app.b"],
                                          "initiator_type_setting": ["app.b", "app.a"]}') AS rule;
BEGIN;
INSERT INTO several_settings VALUES (1, 'column');
SET LOCAL app.a = '';
SET LOCAL app.b = 'b';
INSERT INTO several_settings VALUES (2, 'column');
SET LOCAL app.a = 'a';
INSERT INTO several_settings VALUES (3, 'column');
SELECT entity_id, initiator_id, initiator_type FROM outbox.event WHERE entity_type = 'several_settings' ORDER BY id;
ROLLBACK;

SET client_min_messages = warning;
DROP SCHEMA rule_changes CASCADE;
