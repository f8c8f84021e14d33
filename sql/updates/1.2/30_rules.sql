
CREATE EVENT TRIGGER outbox_guard_new_objects ON ddl_command_end
    WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE FOREIGN TABLE', 'IMPORT FOREIGN SCHEMA', 'CREATE SCHEMA',
                 'CREATE TYPE', 'CREATE DOMAIN', 'ALTER DOMAIN', 'CREATE CAST', 'ALTER FUNCTION', 'ALTER ROUTINE', 'CREATE AGGREGATE',
                 'ALTER AGGREGATE')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_new_objects ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_new_objects IS
    'Checks contracts when an object takes a name that a rule uses, and warns of inheritance children that make no events.';
