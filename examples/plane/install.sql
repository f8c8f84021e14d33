-- All the SQL for Plane's public edition. A superuser runs this file with psql, and can run it again after each upgrade.
-- It is one transaction, so Plane's sender stops at the moment when the rules and the webhooks start.
\set ON_ERROR_STOP on
-- The results of the calls would bury a warning.
\set QUIET on
\out /dev/null
BEGIN;
SET LOCAL client_min_messages = warning;
-- While this transaction waits for a table, Plane's writes wait behind it.
SET LOCAL lock_timeout = '5s';

\ir ../../demo/setup.sql
\ir setup.sql

-- Nothing in this edition reads the event stream. Until a queue is bound to it, its events would be parked, and later dead.
SELECT outbox.alter_relay(name, '{"on_unroutable": "discard"}')
  FROM outbox.relay WHERE name = 'default' AND NOT options ? 'on_unroutable';

SELECT relowner::regrole AS owner FROM pg_class WHERE oid = 'issues'::regclass \gset
SET LOCAL ROLE :owner;
\ir ../../demo/plane.sql
\ir wire_format.sql
\ir webhooks.sql
COMMIT;
\echo 'outbox_relay now captures the changes in Plane, and sends its webhooks.'
