-- Lists follow DDL on both of their tables, and respect their owners.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE SCHEMA capture_lists_ddl;
SET search_path = capture_lists_ddl;
\pset format unaligned
\pset tuples_only on
-- The events since the last call.
CREATE TABLE mark AS SELECT coalesce(max(id), 0) AS id FROM outbox.event;
CREATE FUNCTION news() RETURNS SETOF text LANGUAGE sql AS $$
    WITH moved AS (UPDATE mark SET id = (SELECT coalesce(max(id), 0) FROM outbox.event))
    SELECT concat_ws(' ', event_type, entity_id, initiator_id, payload) FROM outbox.event WHERE id > (TABLE mark) ORDER BY id $$;
CREATE VIEW rule AS SELECT rule -> 'lists' FROM outbox.rules WHERE rule ->> 'entity' = 'orders';
CREATE VIEW triggers AS
    SELECT tgrelid::regclass, tgname FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid
     WHERE tgfoid = 'outbox.capture_list'::regproc AND relnamespace = 'capture_lists_ddl'::regnamespace ORDER BY relname, tgname;

CREATE TABLE orders (id int PRIMARY KEY);
CREATE TABLE tags (order_id int, tag text, gone bool, PRIMARY KEY (order_id, tag));
CREATE TABLE lines (order_id int, sku text, qty int, gone bool, PRIMARY KEY (order_id, sku));
INSERT INTO orders VALUES (1);
SELECT outbox.track('orders', '{"lists": {
    "tags": {"table": "tags", "key": "order_id", "value": "tag", "condition": "gone IS NULL"},
    "lines": {"table": "lines", "key": "order_id", "value": ["sku", "qty"], "condition": "lines.gone IS NULL"}}}') -> 'coalesce';
TABLE triggers;

-- Renames. DDL writes the pending events first.
BEGIN;
INSERT INTO lines VALUES (1, 'a', 1);
ALTER TABLE lines RENAME gone TO removed;
ALTER TABLE lines RENAME sku TO "SKU";
ALTER TABLE lines RENAME order_id TO purchase_id;
ALTER TABLE lines RENAME TO "Order lines";
ALTER TABLE orders RENAME id TO number;
ALTER TABLE orders RENAME TO purchases;
UPDATE "Order lines" SET qty = 2;
COMMIT;
CREATE SCHEMA capture_lists_other;
ALTER TABLE tags SET SCHEMA capture_lists_other;
INSERT INTO capture_lists_other.tags VALUES (1, 'x');
TABLE rule;
SELECT news();
ALTER SCHEMA capture_lists_other RENAME TO "Capture lists";
SELECT (TABLE rule) #> '{tags, table}';
ALTER TABLE "Capture lists".tags SET SCHEMA capture_lists_ddl;
DROP SCHEMA "Capture lists";

-- A migration that swaps the table must define the list again.
\set swap 'CREATE TABLE new_tags (LIKE tags INCLUDING ALL); INSERT INTO new_tags TABLE tags; ALTER TABLE tags RENAME TO old_tags; ALTER TABLE new_tags RENAME TO tags'
BEGIN;
:swap;
COMMIT;
BEGIN;
:swap;
SELECT outbox.alter_rule('purchases', '{"lists": {"tags": {"table": "tags", "key": "order_id", "value": "tag", "condition": "gone IS NULL"}}}') -> 'coalesce';
DROP TABLE old_tags;
COMMIT;
ALTER TABLE tags DROP gone;

-- Types. A key must fit again by the end of the transaction.
\set VERBOSITY terse
ALTER TABLE purchases ALTER number TYPE bigint;
ALTER TABLE "Order lines" ALTER qty TYPE numeric(3, 1);
INSERT INTO tags VALUES (1, 'y');
ALTER TABLE tags ALTER order_id TYPE text;
BEGIN;
ALTER TABLE purchases ALTER number TYPE text;
ALTER TABLE "Order lines" ALTER purchase_id TYPE text;
ALTER TABLE tags ALTER order_id TYPE varchar(9);
COMMIT;
DELETE FROM tags WHERE tag = 'y';
SELECT news();

-- Refused, because the list cannot follow.
ALTER TABLE tags DROP tag;
ALTER TABLE tags DROP order_id;
ALTER TABLE purchases ADD tags int;

-- A contract covers the lists.
SELECT outbox.alter_rule('purchases', '{"contract": "compatible"}') -> 'contract';
ALTER TABLE "Order lines" DROP qty;
DROP TABLE tags;
SELECT outbox.alter_rule('purchases', '{"contract": null}') -> 'contract';

-- Drops.
ALTER TABLE "Order lines" DROP qty;
DROP TABLE tags;
INSERT INTO "Order lines" VALUES (1, 'b');
TABLE rule;
SELECT news();

-- Without its trigger, a list would go stale.
DROP TRIGGER "!outbox_list_orders" ON "Order lines";
INSERT INTO purchases VALUES (2);
SELECT detail FROM outbox.trigger_problems();
SELECT outbox.alter_rule('purchases', '{}') -> 'coalesce';
DROP TRIGGER "!outbox_lists_truncate" ON "Order lines";
SELECT detail FROM outbox.trigger_problems();
SELECT outbox.alter_rule('purchases', '{}') -> 'coalesce';
ALTER TABLE "Order lines" DISABLE TRIGGER USER;
SELECT detail FROM outbox.trigger_problems();
SELECT outbox.track('purchases', rule) -> 'coalesce' FROM outbox.rules WHERE target = 'purchases'::regclass;
SELECT detail FROM outbox.trigger_problems();

-- Two rules share a table. Each takes only its own trigger away.
CREATE TABLE products (sku text PRIMARY KEY);
CREATE INDEX ON "Order lines" ("SKU");
SELECT outbox.track('products', '{"lists": {"orders": {"table": "Order lines", "key": "SKU", "value": "purchase_id"}}}') -> 'coalesce';
INSERT INTO products VALUES ('c');
INSERT INTO "Order lines" VALUES (1, 'c');
SELECT news();
TABLE triggers;
SELECT outbox.untrack('purchases');
TABLE triggers;
DROP TABLE products;
TABLE triggers;

-- Roles. Only the owner of both tables may add a list, and a writer needs no privilege on the other table.
CREATE ROLE regress_list_owner;
CREATE ROLE regress_list_writer;
GRANT USAGE ON SCHEMA capture_lists_ddl, outbox TO regress_list_owner, regress_list_writer;
GRANT EXECUTE ON FUNCTION outbox.track, outbox.untrack TO regress_list_owner, regress_list_writer;
CREATE TABLE docs (id int PRIMARY KEY);
CREATE TABLE readers (doc int, name text, PRIMARY KEY (doc, name));
INSERT INTO docs VALUES (1);
ALTER TABLE docs OWNER TO regress_list_owner;
GRANT ALL ON docs, readers TO regress_list_writer, regress_list_owner;
\set rule '{"lists": {"readers": {"table": "readers", "key": "doc", "value": "name"}}}'
SET ROLE regress_list_writer;
SELECT outbox.track('docs', :'rule');
SET ROLE regress_list_owner;
SELECT outbox.track('docs', :'rule');
RESET ROLE;
ALTER TABLE readers OWNER TO regress_list_owner;
ALTER TABLE readers ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON readers USING (name = current_user);
REVOKE ALL ON docs FROM regress_list_writer;
INSERT INTO readers VALUES (1, 'ada');
SET ROLE regress_list_owner;
SELECT outbox.track('docs', :'rule') -> 'coalesce';
SET ROLE regress_list_writer;
INSERT INTO readers VALUES (1, current_user);
RESET ROLE;
SELECT news();

-- After a change of owners, the rule reads only what its owner may.
ALTER TABLE readers OWNER TO CURRENT_USER;
GRANT SELECT ON readers TO regress_list_owner;
INSERT INTO docs VALUES (2);
ALTER TABLE readers DISABLE ROW LEVEL SECURITY;
INSERT INTO docs VALUES (2);
REVOKE ALL ON readers FROM regress_list_owner;
INSERT INTO docs VALUES (3);
SET ROLE regress_list_owner;
SELECT outbox.untrack('docs');
RESET ROLE;
TABLE triggers;
SELECT news();

SET client_min_messages = error;
DROP SCHEMA capture_lists_ddl CASCADE;
DROP OWNED BY regress_list_owner, regress_list_writer;
DROP ROLE regress_list_owner, regress_list_writer;
