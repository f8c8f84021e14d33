
CREATE FUNCTION outbox.flush() RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_flush';
COMMENT ON FUNCTION outbox.flush() IS
    'Writes the events that wait for this transaction''s commit ("serialize": "commit") to the log now, so that a test can read them before ROLLBACK. Returns their number.';
REVOKE ALL ON FUNCTION outbox.flush() FROM PUBLIC;

-- A new partition gets a copy of the capture trigger, for which its owner needs EXECUTE. The library does not accept this grant
-- for CREATE TRIGGER. Where an administrator had already made it, the equivalent grant of outbox.track() keeps its meaning.
DO $$
BEGIN
    IF has_function_privilege('public', 'outbox.capture()', 'EXECUTE') THEN
        GRANT EXECUTE ON FUNCTION outbox.track(regclass, jsonb) TO PUBLIC;
    END IF;
END
$$;
GRANT EXECUTE ON FUNCTION outbox.capture() TO PUBLIC;
