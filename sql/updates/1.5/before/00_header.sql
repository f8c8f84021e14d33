\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit

-- Assembled by make: the files of sql/updates/1.5/before, then all functions and views, then the files of
-- sql/updates/1.5/after.

-- Wait for a VACUUM before taking any lock that blocks other sessions. List each table that the script alters.
LOCK outbox.relay, outbox.scheduled_event, outbox.webhook_delivery, outbox.webhook_state, outbox.undelivered
  IN SHARE UPDATE EXCLUSIVE MODE;
