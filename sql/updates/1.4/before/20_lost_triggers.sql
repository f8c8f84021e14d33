
CREATE TABLE outbox.lost_trigger (
    target       regclass,
    trigger_name name,
    rule         text,
    comment      text,
    lost_at      timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (target, trigger_name)
);
COMMENT ON TABLE outbox.lost_trigger IS
    'The triggers of tracked and adopted tables that a command has dropped, replaced or renamed. A row stays until its trigger '
    'is back, or until outbox.track() or outbox.untrack() is called for the table.';
COMMENT ON COLUMN outbox.lost_trigger.rule IS 'The rule that the trigger had. Null for an adopted table.';
COMMENT ON COLUMN outbox.lost_trigger.comment IS 'The trigger''s comment, which holds the names of formerly hidden columns.';
SELECT pg_catalog.pg_extension_config_dump('outbox.lost_trigger', '');
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.lost_trigger
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.lost_trigger ENABLE REPLICA TRIGGER skip_replicated_row;
