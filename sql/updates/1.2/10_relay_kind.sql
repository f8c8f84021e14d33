
-- The library has to serve older catalogs too, and uses is_kind() in src/relay/store/relay_table.cpp instead.
CREATE FUNCTION outbox.relay_kind(options jsonb) RETURNS text
    LANGUAGE sql IMMUTABLE STRICT
    RETURN CASE WHEN options ? 'handler' THEN 'handler' WHEN options ? 'webhooks' THEN 'webhooks' ELSE 'broker' END;
COMMENT ON FUNCTION outbox.relay_kind IS 'Returns the kind of the relay that has these options: broker, handler or webhooks.';
REVOKE ALL ON FUNCTION outbox.relay_kind FROM PUBLIC;
