
CREATE EVENT TRIGGER outbox_guard_trigger_names ON ddl_command_end
    WHEN TAG IN ('ALTER TRIGGER')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_trigger_names ENABLE ALWAYS;
COMMENT ON EVENT TRIGGER outbox_guard_trigger_names IS 'Warns when a trigger of a tracked or adopted table is renamed.';
