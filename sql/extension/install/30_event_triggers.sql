
-- The event triggers that make rules follow migrations, also under session_replication_role = replica.

CREATE EVENT TRIGGER outbox_guard_rules ON ddl_command_end
    WHEN TAG IN ('CREATE TRIGGER', 'ALTER SCHEMA', 'ALTER TABLE', 'ALTER TYPE', 'ALTER VIEW', 'ALTER MATERIALIZED VIEW',
                 'ALTER FOREIGN TABLE')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_rules ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_rules IS
    'Updates rules when columns are renamed, and refuses changes that would break a rule.';

CREATE EVENT TRIGGER outbox_guard_drops ON sql_drop
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_drops ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_drops IS
    'Removes dropped columns from rules, refuses drops that would break a rule, and deletes the capture failures of dropped '
    'tables.';

CREATE EVENT TRIGGER outbox_guard_contracts ON ddl_command_end
    WHEN TAG IN ('CREATE VIEW', 'CREATE MATERIALIZED VIEW', 'CREATE FUNCTION')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_contracts ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_contracts IS 'Checks contracts when a view or function that a rule reads is replaced.';

CREATE EVENT TRIGGER outbox_guard_new_objects ON ddl_command_end
    WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE FOREIGN TABLE', 'IMPORT FOREIGN SCHEMA',
                 'CREATE SCHEMA', 'CREATE TYPE', 'CREATE DOMAIN', 'ALTER DOMAIN', 'CREATE CAST', 'ALTER FUNCTION',
                 'ALTER ROUTINE', 'CREATE AGGREGATE', 'ALTER AGGREGATE')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_new_objects ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_new_objects IS
    'Checks contracts when an object takes a name that a rule uses, and warns of inheritance children that make no events.';

CREATE EVENT TRIGGER outbox_guard_trigger_names ON ddl_command_end
    WHEN TAG IN ('ALTER TRIGGER')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_trigger_names ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_trigger_names IS 'Warns when a trigger of a tracked or adopted table is renamed.';
