\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit

-- Assembled by make: the files of sql/updates/next/before, then all functions and views, then the files of
-- sql/updates/next/after.

-- An update that alters tables must first wait for their VACUUM, before it takes any lock that blocks other sessions. Name
-- those tables here, in one statement: LOCK ... IN SHARE UPDATE EXCLUSIVE MODE.
LOCK outbox.installation, outbox.pull, outbox.webhook_state, outbox.webhook_change, outbox.archive, outbox.parked,
     outbox.inbox_parked, outbox.webhook_delivery IN SHARE UPDATE EXCLUSIVE MODE;

-- after/10_privileges.sql needs to know which objects are new. Their transaction ID cannot tell, because the scripts of earlier
-- versions may run in the same transaction.
SELECT FROM pg_catalog.set_config('outbox_relay_update.old_objects', ARRAY(
    SELECT identity FROM pg_catalog.pg_depend, pg_catalog.pg_identify_object(classid, objid, 0)
     WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_catalog.pg_extension WHERE extname = 'outbox_relay'))::text, true);
