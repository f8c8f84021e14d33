
-- The triggers on the extension's own tables. Creating one blocks writes to its table, so an update does not replace those on
-- the tables that the application writes to.

-- Every table ignores the rows that logical replication applies. A table that dumps include has an argument, because a
-- restore may also run with session_replication_role = replica. outbox.emitted has none, because an update cannot replace
-- its trigger. Such a restore then only forgets which event IDs were taken.
DO $$
DECLARE
    target regclass;
    argument text;
BEGIN
    FOR target, argument IN
        SELECT c.oid, CASE WHEN c.oid = ANY (extconfig) AND relname <> 'emitted' THEN quote_literal('carried by dumps') END
          FROM pg_class AS c, pg_extension
         WHERE extname = 'outbox_relay' AND relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
           AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'skip_replicated_row')
    LOOP
        EXECUTE format('CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON %s'
                       ' FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row(%s)', target, argument);
        EXECUTE format('ALTER TABLE %s ENABLE REPLICA TRIGGER skip_replicated_row', target);
    END LOOP;
END
$$;

-- A role that may write to these tables must not be able to run its function as another role.
CREATE OR REPLACE TRIGGER guard_handler_role AFTER INSERT OR UPDATE OF options ON outbox.relay
    FOR EACH ROW WHEN (new.options ? 'handler') EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.relay ENABLE ALWAYS TRIGGER guard_handler_role;
CREATE OR REPLACE TRIGGER guard_transform_role AFTER INSERT OR UPDATE OF options ON outbox.relay
    FOR EACH ROW WHEN (new.options ? 'transform') EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.relay ENABLE ALWAYS TRIGGER guard_transform_role;
CREATE OR REPLACE TRIGGER guard_handler_role AFTER INSERT OR UPDATE OF options ON outbox.inbox
    FOR EACH ROW EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.inbox ENABLE ALWAYS TRIGGER guard_handler_role;
-- The URL decides who gets what the transform has read.
CREATE OR REPLACE TRIGGER guard_transform_role AFTER INSERT OR UPDATE OF url, options ON outbox.webhook
    FOR EACH ROW WHEN (new.options ? 'transform') EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.webhook ENABLE ALWAYS TRIGGER guard_transform_role;

CREATE OR REPLACE TRIGGER note_filter_change BEFORE UPDATE OF options ON outbox.relay
    FOR EACH ROW EXECUTE FUNCTION outbox.note_filter_change();
CREATE OR REPLACE TRIGGER note_filter_change BEFORE UPDATE OF options ON outbox.webhook
    FOR EACH ROW EXECUTE FUNCTION outbox.note_filter_change();

-- Every way of resuming a restored relay gives it this database's log_id.
CREATE OR REPLACE TRIGGER unpack_carried_events AFTER UPDATE OF log_id OR DELETE ON outbox.relay
    FOR EACH STATEMENT EXECUTE FUNCTION outbox.unpack_carried_events();
ALTER TABLE outbox.relay ENABLE ALWAYS TRIGGER unpack_carried_events;
-- A pull tells its source what is undelivered, and takes over what another server has delivered.
CREATE OR REPLACE TRIGGER unpack_carried_events AFTER UPDATE OF log_id ON outbox.pull
    FOR EACH STATEMENT EXECUTE FUNCTION outbox.unpack_carried_events();
ALTER TABLE outbox.pull ENABLE ALWAYS TRIGGER unpack_carried_events;

DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'outbox.scheduled_event'::regclass AND tgname = 'note_scheduled') THEN
        CREATE TRIGGER note_scheduled AFTER INSERT OR UPDATE ON outbox.scheduled_event
            FOR EACH ROW EXECUTE FUNCTION outbox.note_scheduled();
        ALTER TABLE outbox.scheduled_event ENABLE ALWAYS TRIGGER note_scheduled;
    END IF;
END
$$;
