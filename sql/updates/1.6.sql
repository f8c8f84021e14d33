
-- The changes of release 1.6.

-- The pause after a restore from a physical backup.

ALTER TABLE outbox.installation ADD restore_mark text NOT NULL DEFAULT coalesce(current_setting('outbox_relay.restore_mark', true), '0');
-- A mark without evidence is from a library that has let this database deliver since. Any other has yet to pause it.
UPDATE outbox.installation SET restore_mark = '0' WHERE current_setting('outbox_relay.restore_evidence') <> '';

CREATE TABLE outbox.restore_protection (
    since timestamptz PRIMARY KEY DEFAULT clock_timestamp()
);

CREATE TABLE outbox.restore_pause (
    id        bigint      PRIMARY KEY,
    paused_at timestamptz NOT NULL,
    ended_at  timestamptz
);

-- Pulls that keep their rows at the source.

CREATE TABLE outbox.pull_mark (
    pull_id    integer     REFERENCES outbox.pull ON DELETE CASCADE,
    pull_order bigint,
    source     text        NOT NULL,
    last_id    bigint      NOT NULL,
    next_xid   xid8        NOT NULL,
    stored_at  timestamptz NOT NULL DEFAULT now(),
    is_expired boolean     NOT NULL DEFAULT false,
    PRIMARY KEY (pull_id, pull_order)
);

CREATE TABLE outbox.pull_problem (
    pull_id    integer REFERENCES outbox.pull ON DELETE CASCADE,
    detail     text,
    is_failing boolean NOT NULL,
    PRIMARY KEY (pull_id, detail)
);

DO $$
BEGIN
    IF EXISTS (SELECT FROM outbox.pull JOIN pg_catalog.pg_class ON oid = target JOIN pg_catalog.pg_foreign_table ON ftrelid = target
                WHERE relname = 'sql_edition_event' OR 'table_name=sql_edition_event' = ANY (ftoptions)) THEN
        RAISE WARNING 'pulls of the SQL edition still delete each row before it is delivered' USING
            HINT = 'To let the source keep them, run the new script there, and call outbox.grant_access(''ROLE'', ''pull'') for '
                   'the puller''s role. Then add the column transaction_id xid8 to the foreign table, and repeat your call of '
                   'outbox.adopt().';
    END IF;
END
$$;

-- The failure policy of each webhook.

ALTER TABLE outbox.webhook_state ADD mostly_failing_since timestamptz, ADD policy bigint[];
ALTER TABLE outbox.webhook_change ADD keeps_loss boolean;

-- The queues that each relay has declared.

CREATE TABLE outbox.declared_queue (
    relay_id    integer,
    queue       text,
    declared_at timestamptz DEFAULT clock_timestamp(),
    watched     text        NOT NULL CHECK (watched IN ('dead letters', 'expiry', 'nothing')),
    PRIMARY KEY (relay_id, queue, declared_at)
);

-- An archive belongs to one log. That of an updated database goes on.

ALTER TABLE outbox.archive ADD log_id uuid;
UPDATE outbox.archive SET log_id = (SELECT log_id FROM outbox.installation);

-- Finding one event, those behind a mirror's truncation, or a webhook's resume does not read the whole table.

CREATE INDEX parked_event ON outbox.parked ((event_id::text), relay_id);
CREATE INDEX inbox_parked_event ON outbox.inbox_parked ((coalesce(message_id, '#' || id::text)), inbox_id);
CREATE INDEX webhook_delivery_dead_letter ON outbox.webhook_delivery ((coalesce(event_id, message_id)::text), webhook_id) WHERE dead;
CREATE INDEX webhook_delivery_waiting ON outbox.webhook_delivery (webhook_id, entity_type, id)
    WHERE entity_type IS NOT NULL AND next_attempt_at IS NULL;
CREATE INDEX webhook_change_retry ON outbox.webhook_change (webhook_id) WHERE retry;
