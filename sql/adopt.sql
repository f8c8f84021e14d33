-- outbox.adopt() with a column map, as the table's owner.
CREATE EXTENSION outbox_relay;
CREATE ROLE regress_adopter;
CREATE SCHEMA regress_adopter AUTHORIZATION regress_adopter;
GRANT USAGE ON SCHEMA outbox TO regress_adopter;
GRANT EXECUTE ON FUNCTION outbox.adopt, outbox.untrack TO regress_adopter;
CREATE TABLE not_mine (event_type text, payload json);
GRANT ALL ON not_mine TO regress_adopter;
SET ROLE regress_adopter;
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never

SELECT outbox.adopt('not_mine');
CREATE TABLE messages (id int PRIMARY KEY, gone int, kind text, "Body" text, aggregate_id int, done boolean);
ALTER TABLE messages DROP gone;
INSERT INTO messages VALUES (3, 'third', '3', 7, false), (2, 'second', NULL, 7, NULL), (1, 'sent', '1', 7, true);
SELECT outbox.adopt('messages');
SELECT outbox.adopt('messages', '{"columns": {"event_id": "id"}}');
\set columns '"columns": {"event_type": "kind", "payload": "body", "processed": "done"}'
SELECT outbox.adopt('messages', ('{' || :'columns' || '}')::jsonb);

INSERT INTO messages VALUES (4, 'fourth', '4'), (1, 'conflict', '1') ON CONFLICT DO NOTHING RETURNING id, done;
INSERT INTO messages VALUES (8, 'not JSON', '{');
ALTER TABLE messages RENAME kind TO sort;
SELECT outbox.adopt('messages', ('{"keep_rows": false, ' || :'columns' || '}')::jsonb) -> 'carried_over';
INSERT INTO messages VALUES (5, 'not kept', '5'), (6, 'not kept', '6') RETURNING id;
SELECT outbox.untrack('messages');
INSERT INTO messages VALUES (7, 'untracked', '7');
SELECT id, done FROM messages ORDER BY id;

-- Several markers, of which one is a status.
CREATE TABLE queue (id serial PRIMARY KEY, "eventType" text, payload json DEFAULT '0', status varchar(9) DEFAULT 'new', sent_at timestamp,
                    is_sent bool, meta json);
INSERT INTO queue ("eventType", status, is_sent) VALUES ('stuck', 'claimed', false), ('no', 'cancelled', false), ('no', 'new', true);
SELECT outbox.adopt('queue');
SELECT outbox.adopt('queue', '{"processed_status": "sent"}');
SELECT outbox.adopt('queue', '{"pending_status": ["new", "claimed"], "processed_status": "sent", "columns": {"headers": "meta"}}');
INSERT INTO queue ("eventType", meta) VALUES ('live', '{"a": 1, "outbox-to-relay": 1}');
SELECT id, status, is_sent, sent_at IS NOT NULL FROM queue ORDER BY id;

RESET ROLE;
SELECT event_type, entity_id, payload, headers FROM outbox.event ORDER BY id;
DROP TABLE not_mine;
DROP OWNED BY regress_adopter;
DROP ROLE regress_adopter;
DROP EXTENSION outbox_relay;
