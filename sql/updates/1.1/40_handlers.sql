
CREATE FUNCTION outbox.guard_handler_role() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_guard_handler_role';
COMMENT ON FUNCTION outbox.guard_handler_role() IS
    'Trigger function: raises insufficient_privilege unless the current user can SET ROLE to the role of the handler.';
REVOKE ALL ON FUNCTION outbox.guard_handler_role() FROM PUBLIC;

CREATE TRIGGER guard_handler_role AFTER INSERT OR UPDATE OF options ON outbox.relay
    FOR EACH ROW WHEN (new.options ? 'handler') EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.relay ENABLE ALWAYS TRIGGER guard_handler_role;

-- In 1.0 only a direct UPDATE could have stored a role, and nothing checked it.
UPDATE outbox.relay SET options = options - 'role' WHERE options ? 'role';
