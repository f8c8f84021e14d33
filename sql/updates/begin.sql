\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit

-- Assembled by make: sql/updates/begin.sql, the changes of each later release, today's definitions, and sql/updates/end.sql.

-- The loaded library must be the one of this script. Those before 2.0 pass the first check, but lack the C function.
SELECT outbox.check_preload();
DO $$
BEGIN
    CREATE FUNCTION outbox.execute_outside_script(statement text) RETURNS void
        LANGUAGE c STRICT AS 'MODULE_PATHNAME', 'outbox_execute_outside_script';
EXCEPTION WHEN undefined_function THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'the server is still running an earlier version of outbox_relay',
          HINT = 'Restart PostgreSQL, so that it loads the new library. Then repeat the update.';
END
$$;

-- Wait for any VACUUM before taking a lock that blocks other sessions.
DO $$
BEGIN
    EXECUTE (SELECT format('LOCK %s IN SHARE UPDATE EXCLUSIVE MODE', string_agg(format('ONLY %s', oid::regclass), ', ' ORDER BY relispartition, oid))
               FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p'));
END
$$;

-- The privileges on the objects that exist now belong to the administrator. The scripts set only those of the others.
SELECT FROM set_config('outbox_relay_update.old_objects', ARRAY(
    SELECT identity FROM pg_depend, pg_identify_object(classid, objid, 0)
     WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'outbox_relay'))::text, true);
