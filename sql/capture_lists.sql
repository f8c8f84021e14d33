-- "lists": rows of other tables as arrays in the payload of their entity.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE SCHEMA capture_lists;
SET search_path = capture_lists;
\pset format unaligned
\pset tuples_only on
-- The events since the last call.
CREATE TABLE mark AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS SETOF text LANGUAGE sql AS $$
    WITH moved AS (UPDATE mark SET id = (SELECT coalesce(max(id), 0) FROM outbox.event))
    SELECT concat_ws(' ', event_type, entity_id, initiator_id, payload) FROM outbox.event WHERE id > (TABLE mark) ORDER BY id $$;

CREATE TABLE orders (id int PRIMARY KEY, status text, by text, deleted_at date);
CREATE TABLE tags (order_id bigint REFERENCES orders ON DELETE CASCADE, tag text COLLATE "C", by text, deleted_at date);
CREATE INDEX ON tags (order_id) WHERE deleted_at IS NULL;
CREATE TABLE lines (id serial PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE, qty bigint, note text, extra json);
CREATE INDEX ON lines (order_id);
SELECT outbox.track('orders', '{"initiator_id": "by", "exclude": ["by"], "lists": {
    "tags": {"table": "tags", "key": "Order_ID", "value": "tag", "condition": "deleted_at IS NULL"},
    "lines": {"table": "lines", "key": "order_id", "value": ["qty", "note"]}}}') -> 'lists';

BEGIN;
INSERT INTO orders VALUES (1, 'new', 'ada'), (2, 'new', 'ada');
INSERT INTO tags VALUES (1, 'b', 'ben'), (1, NULL, 'ben'), (1, 'a', 'ben'), (1, 'b', 'ben');
INSERT INTO lines (order_id, qty) VALUES (1, 10), (1, 9);
COMMIT;
SELECT news();

-- One statement adds two items. The initiator comes from the list's row, and never from the unchanged order.
INSERT INTO tags VALUES (2, 'x', 'ben'), (2, 'y', 'ben');
UPDATE lines SET qty = 11 WHERE qty = 9;
SELECT news();

-- No events: a list is saved as it was, another column changes, a row is outside the condition or refers to nothing.
BEGIN;
UPDATE tags SET deleted_at = '2025-01-01' WHERE order_id = 2;
INSERT INTO tags VALUES (2, 'y'), (2, 'x');
COMMIT;
UPDATE lines SET extra = '{}';
DELETE FROM tags WHERE deleted_at IS NOT NULL;
INSERT INTO tags VALUES (NULL, 'z');
SELECT news();

-- One of two duplicates moves to another order, which changes too.
BEGIN;
UPDATE tags SET order_id = 2 WHERE ctid = (SELECT min(ctid) FROM tags WHERE tag = 'b');
SAVEPOINT s;
DELETE FROM tags;
ROLLBACK TO s;
UPDATE orders SET status = 'paid', by = 'cleo' WHERE id = 2;
COMMIT;
SELECT news();

-- Previews change nothing.
SELECT event_type, initiator_id, payload FROM outbox.preview('orders', 'update', '{"id": 2}', '{"status": "sent"}');
SELECT event_type, initiator_id, payload FROM outbox.preview('tags', 'update', '{"order_id": 2, "tag": "x"}', '{"order_id": 1, "by": "ben"}');
SELECT outbox.payload_schema('orders') #> '{properties, previous_attributes, properties}' ->> name FROM unnest('{tags, lines}'::text[]) AS name;

-- A table of a list can have a rule of its own. Its TRUNCATE empties the lists.
SELECT outbox.track('lines', '{"columns": ["id"]}') -> 'entity';
INSERT INTO lines (order_id, qty) VALUES (2, 1);
TRUNCATE lines;
SELECT outbox.untrack('lines');
SELECT news();

-- A deleted entity has the lists that it had before the transaction. After a soft delete, its lists make no events.
BEGIN;
DELETE FROM tags WHERE tag = 'a';
DELETE FROM orders WHERE id = 1;
COMMIT;
UPDATE orders SET deleted_at = '2025-01-01';
DELETE FROM tags WHERE tag = 'x';
UPDATE orders SET deleted_at = NULL;
SELECT news();

-- Masks, numbers, a column that cannot be sorted, and the entity's condition and variant.
SELECT outbox.alter_rule('orders', '{"numbers": "string", "condition": "status <> ''draft''", "variant": "$1.status", "lists": {
    "tags": null, "lines": {"table": "lines", "key": "order_id", "value": "note, extra, qty", "mask": {"note": "redact"}}}}') -> 'lists';
INSERT INTO orders VALUES (3, 'draft');
INSERT INTO lines (order_id, qty, note, extra) VALUES (3, 1, 'a', NULL), (2, 2, 'a', '[2]'), (2, 1, 'b', '[1]');
UPDATE lines SET note = 'c' WHERE order_id = 2 AND qty = 1;
INSERT INTO tags VALUES (2, 'unseen');
SELECT news();

BEGIN;
SELECT outbox.capture_off();
INSERT INTO lines (order_id, qty) VALUES (2, 3);
COMMIT;
SELECT split_part(news, ' ', 1), substring(news FROM '"table":"[^"]*"'), substring(news FROM '"updated":\d+') FROM news();

-- A change before capture_off() does not show the ones after it.
BEGIN;
DELETE FROM lines WHERE order_id = 2 AND qty < 3;
SELECT outbox.capture_off();
INSERT INTO lines (order_id, qty) VALUES (2, 4);
COMMIT;
SELECT news FROM news() LIMIT 1;

-- A trigger flushes the queue while its statement has rows that are not reported yet, or not truncated yet.
CREATE TABLE posts (id int PRIMARY KEY);
CREATE TABLE votes (post int, n int, PRIMARY KEY (post, n));
CREATE TABLE audit (id serial PRIMARY KEY);
CREATE TABLE scratch ();
INSERT INTO posts VALUES (1);
SELECT outbox.track('audit') -> 'entity', outbox.track('posts', '{"lists": {"votes": {"table": "votes", "key": "post", "value": "n"}}}') -> 'entity';
CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE TG_ARGV[0]; RETURN NULL; END';
CREATE TRIGGER run AFTER INSERT ON votes FOR EACH ROW EXECUTE FUNCTION run('TRUNCATE scratch');
CREATE TRIGGER before BEFORE TRUNCATE ON votes EXECUTE FUNCTION run('INSERT INTO audit DEFAULT VALUES');
CREATE TRIGGER after AFTER TRUNCATE ON votes EXECUTE FUNCTION run('INSERT INTO votes VALUES (1, 3), (1, 4)');
INSERT INTO votes VALUES (1, 1), (1, 2);
TRUNCATE votes;
SELECT news();
CREATE OR REPLACE TRIGGER run AFTER INSERT ON votes FOR EACH ROW EXECUTE FUNCTION run('ALTER TABLE posts ALTER id TYPE bigint');
INSERT INTO votes VALUES (1, 5);
SELECT outbox.reconcile('votes');

-- The limit of a list, in both states.
SET debug_discard_caches = 0; -- too many rows for slow_discard
CREATE TABLE groups (id int PRIMARY KEY);
CREATE TABLE members (id int, group_id int, PRIMARY KEY (group_id, id));
INSERT INTO groups VALUES (1);
SELECT outbox.track('groups', '{"lists": {"members": {"table": "members", "key": "group_id", "value": "id"}}}') -> 'coalesce';
INSERT INTO members SELECT i, 1 FROM generate_series(1, 10000) AS i;
SELECT left(news, 70), right(news, 60) FROM news();
INSERT INTO members VALUES (0, 1);
DELETE FROM members WHERE id > 2;
DELETE FROM members WHERE id = 0;
INSERT INTO members SELECT i, 1 FROM generate_series(3, 10001) AS i;
DELETE FROM members;
INSERT INTO members VALUES (1, 1), (2, 1);
SELECT news();
SELECT outbox.alter_rule('groups', '{"on_oversize": "block"}') -> 'on_oversize';
INSERT INTO members SELECT i, 1 FROM generate_series(3, 10001) AS i;
RESET debug_discard_caches;

-- Keys: composite, in another spelling, and of a table's own rows.
CREATE EXTENSION citext SCHEMA capture_lists;
CREATE TABLE "Accounts" (name citext, number numeric, code char(2), PRIMARY KEY (name, number, code));
CREATE TABLE "Entries" (code char(5), number numeric, name citext, amount int);
CREATE INDEX ON "Entries" (number, name);
SELECT outbox.track('"Accounts"', '{"lists": {"Amounts": {"table": "Entries", "key": ["name", "number", "code"], "value": "amount"}}}') -> 'coalesce';
INSERT INTO "Accounts" VALUES ('Ada', 1.0, 'x'), ('Ada', -1, 'x');
INSERT INTO "Entries" VALUES ('x', 1.00, 'ADA', 2), ('x', 1, 'ada', 1), ('y', 1, 'ada', 3);
CREATE TABLE nodes (id smallint PRIMARY KEY, parent int);
SELECT outbox.track('nodes', '{"lists": {"children": {"table": "nodes", "key": "parent", "value": "id"}}}') -> 'coalesce';
INSERT INTO nodes VALUES (1, NULL), (2, 1), (3, 65537);
UPDATE nodes SET parent = 2 WHERE id = 3;
SELECT news();

-- Both tables are partitioned, and get partitions later.
CREATE TABLE boards (id int PRIMARY KEY, name text) PARTITION BY RANGE (id);
CREATE TABLE cards (board int, year int, title text) PARTITION BY LIST (year);
CREATE INDEX ON cards (board);
SELECT outbox.track('boards', '{"lists": {"cards": {"table": "cards", "key": "board", "value": "title", "condition": "cards.year > 0"}}}') -> 'coalesce';
CREATE TABLE boards_1 (name text, id int NOT NULL);
ALTER TABLE boards ATTACH PARTITION boards_1 DEFAULT;
CREATE TABLE cards_1 PARTITION OF cards FOR VALUES IN (1);
INSERT INTO boards VALUES (1, 'one');
INSERT INTO cards VALUES (1, 1, 'b');
CREATE TABLE cards_2 (title text, year int, board int);
ALTER TABLE cards ATTACH PARTITION cards_2 FOR VALUES IN (2);
INSERT INTO cards_2 VALUES ('a', 2, 1);
UPDATE cards SET year = 3 - year;
SELECT payload FROM outbox.preview('cards', 'delete', '{"board": 1, "year": 1, "title": "a"}', NULL);
TRUNCATE cards;
SELECT news();

-- Recorded failures: of a list's condition, and of a rule that does not compile.
CREATE TABLE teams (id int PRIMARY KEY, updated_at timestamptz);
CREATE TABLE players (team int, n int, updated_at timestamptz);
CREATE INDEX ON players (team);
CREATE TABLE kinds AS SELECT 'team' AS kind;
INSERT INTO teams VALUES (1);
SELECT outbox.track('teams', '{"on_failure": "record", "variant": "SELECT kind FROM kinds", "exclude": ["updated_at"],
    "lists": {"ns": {"table": "players", "key": "team", "value": "n", "condition": "100 / n > 0"}}}') -> 'coalesce';
\set VERBOSITY terse
INSERT INTO players VALUES (1, 0);
UPDATE players SET n = 1;
DROP TABLE kinds;
INSERT INTO players VALUES (1, 2);
SELECT operation, row_key, message FROM outbox.capture_failure WHERE target = 'teams'::regclass ORDER BY id;
CREATE TABLE kinds AS SELECT 'team' AS kind;
INSERT INTO players VALUES (1, 3);
SELECT event_type, reason FROM outbox.reconcile('teams');
SELECT news();

-- reconcile() finds a list that changed without its trigger.
SET session_replication_role = replica;
INSERT INTO players VALUES (1, 4, now() + '1 hour');
RESET session_replication_role;
SELECT event_type, reason FROM outbox.reconcile('teams', now() - interval '1 hour');
SELECT event_type, reason FROM outbox.reconcile('teams', now() - interval '1 hour');
SELECT news();

-- Refused rules.
SELECT outbox.track('groups', '{"lists": ["members"]}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "members", "key": "group_id"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "members", "key": "group_id", "values": "id"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "missing", "key": "group_id", "value": "id"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "outbox.relay", "key": "id", "value": "name"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "members", "key": "group", "value": "id"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "members", "key": ["group_id", "id"], "value": "id"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "tags", "key": "tag", "value": "by"}}}');
SELECT outbox.track('groups', '{"lists": {"id": {"table": "members", "key": "group_id", "value": "id"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "members", "key": "group_id", "value": "id", "condition": "random() < 1"}}}');
SELECT outbox.track('groups', '{"lists": {"m": {"table": "members", "key": "group_id", "value": "id", "mask": {"group_id": "null"}}}}');
SELECT outbox.alter_rule('groups', '{"coalesce": false}');
SELECT outbox.alter_rule('groups', '{"data_query": "SELECT 1"}');

SET client_min_messages = error;
DROP SCHEMA capture_lists CASCADE;
