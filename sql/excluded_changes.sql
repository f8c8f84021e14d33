-- The rule key "excluded_changes": an update names the watched columns that changed, but that the rule omits.
\set SHOW_CONTEXT never
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
CREATE SCHEMA excluded_changes;
SET search_path = excluded_changes;
CREATE TABLE seen AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS TABLE (event_type text, payload text) LANGUAGE sql AS $$
    WITH noted AS (UPDATE seen SET id = (SELECT max(id) FROM outbox.event))
    SELECT event_type, payload::text FROM outbox.event WHERE id > (TABLE seen) ORDER BY id
$$;

-- The partition has its columns in another order.
CREATE TABLE page (id int PRIMARY KEY, title text, body text, "a ""B""" int, views int, updated_at timestamptz) PARTITION BY LIST (id);
CREATE TABLE page_all (updated_at timestamptz, views int, "a ""B""" int, body text, title text, id int NOT NULL);
ALTER TABLE page ATTACH PARTITION page_all DEFAULT;
SELECT outbox.track('page', '{"exclude": ["body"], "excluded_changes": true}');
SELECT outbox.track('page', '{"watch": ["body"], "excluded_changes": ["body"]}');

-- Without the key, the stored rule, the schema and the payload do not have it.
SELECT outbox.track('page', '{"columns": ["id", "title"], "watch": ["a \"B\"", "title", "body"], "excluded_changes": false,
                              "contract": "compatible"}') ? 'excluded_changes';
SELECT outbox.payload_schema('page') #> '{properties, excluded_changes}';
INSERT INTO page VALUES (1, 'a');
UPDATE page SET body = 'a';
SELECT * FROM news();

SELECT outbox.alter_rule('page', '{"excluded_changes": true}') -> 'excluded_changes';
SELECT outbox.payload_schema('page') #> '{properties, excluded_changes}';
INSERT INTO page VALUES (2, 'a', 'a');
DELETE FROM page WHERE id = 2;
UPDATE page SET title = 'b', body = body || '', views = 1;
UPDATE page SET title = 'c', body = NULL, "a ""B""" = 1;
SELECT * FROM news();

-- At commit, and merged: a change that the transaction has undone does not count.
CREATE PROCEDURE edit() LANGUAGE sql AS $$ UPDATE page SET body = 'x', "a ""B""" = "a ""B""" + 1; UPDATE page SET body = NULL $$;
SELECT outbox.alter_rule('page', '{"contract": null, "serialize": "commit", "enrich": {"n": "SELECT count(*) FROM seen"}}') IS NOT NULL;
CALL edit();
SELECT outbox.alter_rule('page', '{"serialize": null, "enrich": null, "coalesce": true}') IS NOT NULL;
CALL edit();
SELECT * FROM news();

-- It follows migrations.
ALTER TABLE page RENAME body TO content;
ALTER TABLE page DROP "a ""B""";
UPDATE page SET content = 'y';
SELECT * FROM news();

-- reconcile() does not know the old values of excluded columns, so its event makes no claim about them.
SELECT clock_timestamp() AS since \gset
SET session_replication_role = replica;
UPDATE page SET title = 'd', content = 'z', updated_at = clock_timestamp();
RESET session_replication_role;
SELECT reason FROM outbox.reconcile('page', :'since');
SELECT * FROM news();

SELECT outbox.untrack('page');
DROP SCHEMA excluded_changes CASCADE;
