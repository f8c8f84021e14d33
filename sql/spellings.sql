-- Options and rules as people type them.
SET client_min_messages = warning;
DROP EXTENSION IF EXISTS outbox_relay CASCADE;
CREATE EXTENSION outbox_relay;
RESET client_min_messages;
CREATE SCHEMA typed;
SET search_path = typed;
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never

SELECT outbox.create_relay('a', '{"confirm_timeout": "5s", "unroutable_ttl": "2 days", "max_retained": "10GB", "lanes": "2",
                                  "declare": "TRUE", "ordering": "STRICT", "start": "2 days ago"}');
SELECT round(extract(epoch FROM now() - to_timestamp(start_id / 1e6)) / 86400) FROM outbox.relay WHERE name = 'a';
SELECT outbox.create_relay('b', '{"start": "2 days"}');
SELECT outbox.alter_relay('a', '{"confirm_timeout": "5 parsecs"}');
SELECT outbox.alter_relay('default', '{"event_types": "a.*, b.*", "entities": "a.#", "exchange_type": "topics"}');

CREATE TABLE people (id int PRIMARY KEY, email text, phone text, "Name" text, name text, password text, "deletedAt" date);
SELECT FROM outbox.track('people');
SELECT r -> 'exclude', r -> 'mask', r -> 'watch', r -> 'soft_delete', r -> 'schema_version', r -> 'max_event_size', r -> 'serialize'
  FROM outbox.track('people', '{"exclude": "PASSWORD, phone", "mask": {"Email": null}, "watch": "Name", "soft_delete": "deletedat",
                                "schema_version": 1, "max_event_size": "10MB", "serialize": "FALSE"}') AS r;
SELECT FROM outbox.track('people', '{"exclude": ["NAME"]}');
SELECT FROM outbox.alter_rule('people', '{"mask": {"name": null}}');
ALTER TABLE people ADD address text;
ALTER TABLE people ADD project_id int;
ALTER TABLE people DROP CONSTRAINT people_pkey, ADD PRIMARY KEY (id, name);
CREATE TABLE public.people (id int PRIMARY KEY);
SELECT FROM outbox.track('public.people');
DROP TABLE public.people;

-- Every suitable table of a schema.
CREATE TABLE links (a int NOT NULL, b int NOT NULL, token text, UNIQUE (a, b));
CREATE TABLE nullable (a int UNIQUE);
CREATE TABLE django_migrations (id int PRIMARY KEY);
CREATE TABLE parted (id int PRIMARY KEY, email text) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF parted DEFAULT;
SELECT * FROM outbox.track_schema('typed', '{"exclude": "tokn"}');
SELECT * FROM outbox.track_schema('typed', '{"exclude": "token", "mask": {"email": "redact"}}');
INSERT INTO links VALUES (1, 2, 'secret');
INSERT INTO parted VALUES (1, 'secret');
SELECT entity_id, payload FROM outbox.event ORDER BY id;

SET client_min_messages = warning;
DROP SCHEMA typed CASCADE;
DROP EXTENSION outbox_relay;
