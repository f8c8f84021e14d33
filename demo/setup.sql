-- The superuser's part, once per database: after Plane's tables exist (tables.sql), and before its rules (plane.sql).
CREATE EXTENSION IF NOT EXISTS outbox_relay;

SELECT outbox.alter_relay('default', '{"exchange": "plane.event_stream", "exchange_type": "fanout"}');

-- The role that runs Plane's migrations manages the rules. The Django package's Track, emit() and captured_events() need
-- these grants too.
DO $$
DECLARE
    owner CONSTANT regrole := (SELECT relowner FROM pg_class WHERE oid = 'issues'::regclass);
BEGIN
    EXECUTE format('GRANT USAGE ON SCHEMA outbox TO %s', owner);
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.track, outbox.alter_rule, outbox.untrack, outbox.preview TO %s', owner);
    EXECUTE format('GRANT EXECUTE ON FUNCTION outbox.adopt, outbox.emit, outbox.flush, outbox.rule_of TO %s', owner);
    EXECUTE format('GRANT SELECT ON outbox.rules, outbox.event TO %s', owner);
END
$$;
