\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit

-- Assembled by make: the files of sql/updates/1.3/before, then all functions and views, then the files of
-- sql/updates/1.3/after.

-- Wait for a VACUUM before taking any lock that blocks other sessions. List each table that the script alters.
LOCK outbox.installation, outbox.relay, outbox.pull, outbox.inbox_seen, outbox.inbox_parked, outbox.webhook_delivery,
     outbox.webhook, outbox.webhook_state, outbox.webhook_change IN SHARE UPDATE EXCLUSIVE MODE;
