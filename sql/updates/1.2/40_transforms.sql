
CREATE TRIGGER guard_transform_role AFTER INSERT OR UPDATE OF options ON outbox.relay
    FOR EACH ROW WHEN (new.options ? 'transform') EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.relay ENABLE ALWAYS TRIGGER guard_transform_role;

-- Before 1.2 only a direct UPDATE could have stored a transform, and nothing checked its role.
UPDATE outbox.relay SET options = options - '{transform, transform_timeout, role}'::text[] WHERE options ? 'transform';
