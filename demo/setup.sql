-- The superuser's part, once per database: after Plane's tables exist (tables.sql), and before its rules (plane.sql).
DO $$
BEGIN
    IF to_regclass('issues') IS NULL THEN
        RAISE undefined_table USING MESSAGE = format('database "%s" does not have Plane''s tables', current_database()),
            HINT = 'Connect to Plane''s database, after its migrations have finished.';
    ELSIF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('issues') AND attname = 'description_json') THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'this version of Plane is too old',
            DETAIL = 'The rules need the column issues.description_json, which comes with Plane''s migration 0117.',
            HINT = 'Upgrade to Plane 1.2.2 or later, and wait until its migrations have finished.';
    END IF;
END
$$;

CREATE EXTENSION IF NOT EXISTS outbox_relay;

SELECT outbox.alter_relay('default', '{"exchange": "plane.event_stream", "exchange_type": "fanout"}')
 WHERE NOT EXISTS (SELECT FROM outbox.dropped_default);

-- The role that runs Plane's migrations manages the rules. The Django package's emit() and captured_events() need the other
-- two purposes.
SELECT outbox.grant_access(relowner, 'migration', 'application', 'testing') FROM pg_class WHERE oid = 'issues'::regclass;
