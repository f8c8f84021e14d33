-- Contracts and registered schemas, as a role without privileges on the history.
SET outbox.replace_rules = on;
SET client_min_messages = error;
DROP EXTENSION IF EXISTS outbox_relay CASCADE;
CREATE EXTENSION outbox_relay;
CREATE ROLE regress_contract;
CREATE SCHEMA regress_contract AUTHORIZATION regress_contract;
GRANT USAGE ON SCHEMA outbox TO regress_contract;
GRANT EXECUTE ON FUNCTION outbox.track, outbox.alter_rule, outbox.emit, outbox.register_schema, outbox.event_schema TO regress_contract;
SET ROLE regress_contract;
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse

CREATE TYPE mood AS ENUM ('good');
CREATE TYPE place AS (x int, y int);
CREATE TABLE other (n int);
CREATE TABLE t (id int PRIMARY KEY, name varchar(9) NOT NULL DEFAULT '', at timestamptz, mood mood, route place[], secret text);
SELECT FROM outbox.track('t', '{"contract": "compatible", "schema_version": "1"}');
SELECT FROM outbox.track('t', '{"contract": "compatible", "exclude": "secret", "enrich": {"most": "SELECT max(n) FROM other"}}');
SELECT FROM outbox.track('other', '{"contract": "versioned", "prefix": "t", "entity_id": "n"}');

-- Refused.
ALTER TABLE t DROP name;
ALTER TABLE t RENAME name TO title;
ALTER TABLE t ALTER name DROP NOT NULL, ALTER at TYPE date;
ALTER TABLE other ALTER n TYPE text;
ALTER TYPE mood RENAME VALUE 'good' TO 'fine';
ALTER TYPE place DROP ATTRIBUTE y;
DROP TYPE mood CASCADE;
SELECT FROM outbox.alter_rule('t', '{"mask": {"name": "redact"}, "verbs": {"delete": null}}');
SELECT FROM outbox.alter_rule('t', '{"prefix": "thing"}');

-- Each row's id is the version that its event must have.
ALTER TABLE t ALTER id TYPE bigint, ALTER name TYPE text, DROP secret;
BEGIN;
ALTER TABLE t ADD undone int;
INSERT INTO t VALUES (0);
ROLLBACK;
INSERT INTO t VALUES (1);
BEGIN ISOLATION LEVEL REPEATABLE READ;
ALTER TABLE t ADD more int;
INSERT INTO t VALUES (2);
ALTER TYPE mood ADD VALUE 'bad';
INSERT INTO t VALUES (3);
COMMIT;
CREATE VIEW shown AS SELECT id FROM t;
SELECT FROM outbox.track('t', '{"contract": "versioned", "data_query": "SELECT * FROM shown WHERE id = $1.id"}');
INSERT INTO t VALUES (4);
CREATE OR REPLACE VIEW shown AS SELECT id, name FROM t;
INSERT INTO t VALUES (5);
SELECT v, outbox.event_schema('t.created', v) #> '{anyOf, 0, properties, data, required}' FROM generate_series(1, 5) AS v;
SELECT outbox.event_schema('t.created', 6);
SELECT outbox.event_schema('t.craeted');
SET client_min_messages = warning;
SELECT FROM outbox.track('t', '{"data_query": "SELECT 1 AS id"}');

\set VERBOSITY default
SELECT outbox.register_schema('paid', '{"properties": {"items": {"items": {"required": ["id"], "properties": {"id": {"format": "uuid"}}}}}}')
  FROM generate_series(1, 2);
SELECT FROM outbox.emit('paid', '{"items": [{}]}');
BEGIN;
SELECT outbox.register_schema('paid', NULL);
SELECT FROM outbox.emit('paid', '{"items": [{}]}');
ROLLBACK;
SELECT FROM outbox.emit('paid', '{"items": [{"id": null}, {"id": "7"}]}');
SELECT FROM outbox.emit('paid', '{"items": []}');

RESET ROLE;
SELECT event_type, entity_id, schema_version FROM outbox.event ORDER BY id;
DROP OWNED BY regress_contract;
DROP ROLE regress_contract;
DROP EXTENSION outbox_relay;
