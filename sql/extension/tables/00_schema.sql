\echo Use "CREATE EXTENSION outbox_relay" to load this file. \quit

-- The library refers to the objects of this schema by name, so the extension cannot be relocated.
CREATE SCHEMA outbox;
GRANT USAGE ON SCHEMA outbox TO pg_monitor;

CREATE TABLE outbox.installation (
    log_id              uuid    PRIMARY KEY DEFAULT gen_random_uuid(),
    database_oid        oid     NOT NULL,
    restored            boolean NOT NULL DEFAULT false,
    captures_replicated boolean NOT NULL DEFAULT false,
    restore_mark        text    NOT NULL DEFAULT coalesce(current_setting('outbox_relay.restore_mark', true), '0')
);
CREATE UNIQUE INDEX installation_single ON outbox.installation ((true));
INSERT INTO outbox.installation (database_oid) SELECT oid FROM pg_database WHERE datname = current_database();
COMMENT ON TABLE outbox.installation IS 'One row, which identifies the log of this database.';
COMMENT ON COLUMN outbox.installation.log_id IS
    'The UUID of the log, and the first part of the header outbox-epoch. A physical copy of the server keeps it. A template '
    'copy gets a new one.';
COMMENT ON COLUMN outbox.installation.database_oid IS
    'The database that owns this UUID. A copy with another OID generates a new UUID.';
COMMENT ON COLUMN outbox.installation.restored IS
    'The database was restored from a dump, and has had no subscription or configuration since.';
COMMENT ON COLUMN outbox.installation.captures_replicated IS
    'Set by outbox.capture_replicated(). New capture triggers then also fire for replicated changes.';
COMMENT ON COLUMN outbox.installation.restore_mark IS
    'The last mark of a copied server that this database has dealt with. One from before its creation counts too.';

CREATE TABLE outbox.restore_protection (
    since timestamptz PRIMARY KEY DEFAULT clock_timestamp()
);
COMMENT ON TABLE outbox.restore_protection IS
    'Internal. Nothing reads this table, but a dump can have a row for it.';

CREATE TABLE outbox.restore_pause (
    id        bigint      PRIMARY KEY,
    paused_at timestamptz NOT NULL,
    ended_at  timestamptz
);
COMMENT ON TABLE outbox.restore_pause IS 'Internal. The stored part of outbox.paused_by_restore.';
