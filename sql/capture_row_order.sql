-- A statement changes a row again before the trigger of its first change has fired. The row's events keep the order of its changes.
\set VERBOSITY terse
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
CREATE SCHEMA twice;
SET search_path = twice;

-- The events since its last call.
CREATE TABLE mark AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS TABLE (type text, data json, previous json) LANGUAGE sql AS $$
    WITH moved AS (UPDATE mark SET id = (SELECT max(id) FROM outbox.event))
    SELECT event_type, payload -> 'data', payload -> 'previous_attributes' FROM outbox.event WHERE id > (TABLE mark) ORDER BY id
$$;
CREATE FUNCTION run(statement text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE statement; END';
CREATE FUNCTION run_argument() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE TG_ARGV[0] USING NEW; RETURN NEW; END';

CREATE TABLE orders (id int PRIMARY KEY, total int);
SELECT outbox.track('orders') IS NOT NULL AS tracked;

-- A function that reads a CTE, and one in RETURNING. The events are in the log when the statement ends.
BEGIN;
WITH o AS (INSERT INTO orders VALUES (1, 0) RETURNING id) SELECT run('UPDATE orders SET total = 5 WHERE id = ' || id) FROM o;
SELECT * FROM news();
COMMIT;
INSERT INTO orders VALUES (2, 0), (3, 0) RETURNING run('DELETE FROM orders WHERE id = ' || id);
SELECT * FROM news();

-- A deleted key comes back, and a new row changes its key.
DELETE FROM orders RETURNING run('INSERT INTO orders VALUES (1, 6)');
INSERT INTO orders VALUES (3, 0) RETURNING run('UPDATE orders SET id = 4 WHERE id = 3');
SELECT * FROM news();

-- An update frees a key, and a new row takes it. An update never passes the delete that has freed its new key.
CREATE TABLE seat (id int PRIMARY KEY, name text);
INSERT INTO seat VALUES (1, 'a'), (2, 'b');
SELECT outbox.track('seat') IS NOT NULL AS tracked;
UPDATE seat SET id = 3 WHERE id = 2 RETURNING run('INSERT INTO seat VALUES (2, ''c'')');
SELECT * FROM news();
WITH gone AS (DELETE FROM seat WHERE id = 1 RETURNING id)
UPDATE seat SET id = gone.id FROM gone WHERE seat.id = 3 RETURNING run('INSERT INTO seat VALUES (3, ''d'')');
SELECT type, data FROM news() WHERE data ->> 'id' = '1';

-- Three levels. What the function emits stays behind its change, and a change that is rolled back leaves no trace.
CREATE FUNCTION price() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    BEGIN
        UPDATE orders SET total = -1 WHERE id = 5;
        RAISE 'undone';
    EXCEPTION WHEN raise_exception THEN
        UPDATE orders SET total = 1 WHERE id = 5;
    END;
    PERFORM outbox.emit('orders.priced', '{"data": 5}', entity_type => 'orders', entity_id => '5');
    WITH o AS (UPDATE orders SET total = 2 WHERE id = 5 RETURNING id)
    INSERT INTO mark SELECT 0 FROM o WHERE run('UPDATE orders SET total = 3 WHERE id = ' || id) IS NULL;
END $$;
INSERT INTO orders VALUES (5, 0) RETURNING price();
SELECT * FROM news();

-- A flush, or DDL that causes one, does not write the later change first.
CREATE TABLE staging (id int);
INSERT INTO orders VALUES (6, 0) RETURNING run('UPDATE orders SET total = 1 WHERE id = 6; SELECT outbox.flush(); TRUNCATE staging');
SELECT * FROM news();

-- A BEFORE trigger deletes the key that its statement inserts. That order stays, although its command is the later one.
CREATE TRIGGER replace BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION run_argument('DELETE FROM orders WHERE id = $1.id');
INSERT INTO orders VALUES (6, 10);
INSERT INTO orders VALUES (6, 20) RETURNING run('UPDATE orders SET total = 21 WHERE id = 6');
DROP TRIGGER replace ON orders;
SELECT * FROM news();

-- COPY, with a trigger that changes a row whose own trigger is still queued.
CREATE TRIGGER next AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION run_argument('UPDATE orders SET total = 1 WHERE id = $1.id + 1');
BEGIN;
COPY orders FROM STDIN;
7	0
8	0
\.
SELECT * FROM news();
COMMIT;
DROP TRIGGER next ON orders;

-- The triggers of a foreign key action fire after those of the statement that caused it.
CREATE TABLE customer (id int PRIMARY KEY);
CREATE TABLE address (id int PRIMARY KEY, customer int REFERENCES customer ON DELETE SET NULL, note text);
INSERT INTO customer VALUES (1);
INSERT INTO address VALUES (1, 1);
CREATE TRIGGER tidy AFTER DELETE ON customer FOR EACH ROW EXECUTE FUNCTION run_argument('UPDATE address SET note = ''orphan''');
SELECT outbox.track('address') IS NOT NULL AS tracked;
DELETE FROM customer;
SELECT * FROM news();

-- A row moves to another partition and changes there. A deleted key comes back in another partition.
CREATE TABLE ticket (id int NOT NULL, open boolean, note text) PARTITION BY LIST (open);
CREATE TABLE ticket_open PARTITION OF ticket FOR VALUES IN (true);
CREATE TABLE ticket_closed PARTITION OF ticket FOR VALUES IN (false);
INSERT INTO ticket VALUES (1, true);
SELECT outbox.track('ticket', '{"entity_id": "id"}') IS NOT NULL AS tracked;
UPDATE ticket SET open = false RETURNING run('UPDATE ticket SET note = ''done''');
DELETE FROM ticket WHERE NOT open RETURNING run('INSERT INTO ticket_open VALUES (1, true)');
DELETE FROM ticket_open RETURNING run('INSERT INTO ticket VALUES (1, false)');
SELECT * FROM news();

-- Nothing is held for a table that the outer statement does not change.
CREATE FUNCTION open_ticket() RETURNS bigint LANGUAGE sql AS 'INSERT INTO ticket VALUES (2, true); SELECT count(*) FROM news()';
INSERT INTO staging VALUES (1) RETURNING open_ticket() AS events_in_the_log;

-- A soft delete ends the entity, and another row takes it over.
CREATE TABLE account (id int PRIMARY KEY, name text NOT NULL, deleted_at timestamp);
INSERT INTO account VALUES (1, 'ann');
SELECT outbox.track('account', '{"entity_id": "name"}') IS NOT NULL AS tracked;
UPDATE account SET deleted_at = '-infinity' RETURNING run('INSERT INTO account VALUES (2, ''ann'')');
SELECT * FROM news();

-- A rule that writes its events at commit, also after a flush that is rolled back.
SELECT outbox.alter_rule('orders', '{"serialize": "commit", "enrich": {"addresses": "(SELECT count(*) FROM address)"}}') IS NOT NULL AS altered;
BEGIN;
INSERT INTO orders VALUES (9, 0) RETURNING run('UPDATE orders SET total = 1 WHERE id = 9');
INSERT INTO orders VALUES (10, 0) RETURNING run('DELETE FROM orders WHERE id = 10; TRUNCATE staging');
SAVEPOINT early;
SELECT outbox.flush();
ROLLBACK TO early;
COMMIT;
SELECT * FROM news();

-- Rows that report on another entity: its last event still shows the final state.
CREATE TABLE tag (name text PRIMARY KEY, address int);
INSERT INTO tag VALUES ('old', 1);
SELECT outbox.track('tag', '{"entity": "address", "entity_id": "address",
                             "data_query": "SELECT array_agg(name) AS tags FROM tag WHERE address = $1.address"}') IS NOT NULL AS tracked;
CREATE FUNCTION add_tag() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO tag VALUES ('new', 1); RETURN OLD; END$$;
CREATE TRIGGER add_tag BEFORE DELETE ON tag FOR EACH ROW EXECUTE FUNCTION add_tag();
DELETE FROM tag;
SELECT * FROM news();

-- A recorded failure keeps its place too: here it follows the row's insert.
CREATE TABLE share (id int PRIMARY KEY, parts int);
SELECT outbox.track('share', '{"on_failure": "record", "enrich": {"each": "10 / $1.parts"}}') IS NOT NULL AS tracked;
INSERT INTO share VALUES (1, 2) RETURNING run('UPDATE share SET parts = 0');
SELECT operation, id > (SELECT max(id) FROM outbox.event) AS is_last FROM outbox.capture_failure WHERE target = 'share'::regclass;
SELECT * FROM news();

DROP SCHEMA twice CASCADE;
