
-- The pause after a restore from a physical backup. A restore procedure for 1.5 must keep working, so an updated database has to
-- opt in.

ALTER TABLE outbox.installation ADD restore_mark text NOT NULL DEFAULT coalesce(current_setting('outbox_relay.restore_mark', true), '0');
COMMENT ON COLUMN outbox.installation.restore_mark IS
    'The last restore of the server that this database has dealt with. One from before its creation or update counts too.';

CREATE TABLE outbox.restore_protection (
    since timestamptz PRIMARY KEY DEFAULT clock_timestamp()
);
COMMENT ON TABLE outbox.restore_protection IS
    'Has a row if this database is paused after a restore from a physical backup. The setting outbox_relay.pause_restored changes it.';

CREATE TABLE outbox.restore_pause (
    id        bigint      PRIMARY KEY,
    paused_at timestamptz NOT NULL,
    ended_at  timestamptz
);
COMMENT ON TABLE outbox.restore_pause IS 'Internal. The stored part of outbox.paused_by_restore.';

SELECT pg_catalog.pg_extension_config_dump('outbox.restore_protection', '');
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.restore_protection
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.restore_protection ENABLE REPLICA TRIGGER skip_replicated_row;
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.restore_pause
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.restore_pause ENABLE REPLICA TRIGGER skip_replicated_row;

DO $$
BEGIN
    RAISE INFO 'a server that is restored from a physical backup of this database still delivers as the original does' USING
        HINT = 'To start such a copy paused, set outbox_relay.pause_restored = on and reload. Then add the resume to your '
               'procedure for a disaster.';
END
$$;
