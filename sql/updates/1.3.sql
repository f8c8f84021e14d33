
-- The changes of release 1.3.

ALTER TABLE outbox.relay ADD guarded_at timestamptz;

-- Version 1.2 marks the guard's pause only with this text.
UPDATE outbox.relay SET guarded_at = paused_at WHERE paused_by = 'the migration guard';

ALTER TABLE outbox.installation ADD captures_replicated boolean NOT NULL DEFAULT false;
ALTER TABLE outbox.relay ADD filter_changed_at timestamptz;
ALTER TABLE outbox.webhook ADD filter_changed_at timestamptz;
ALTER TABLE outbox.pull ADD paused_at timestamptz, ADD paused_by text, ADD pause_reason text;
ALTER TABLE outbox.inbox_seen ADD discarded_at timestamptz;
ALTER TABLE outbox.inbox_parked ADD skipped boolean NOT NULL DEFAULT false;
ALTER TABLE outbox.webhook_delivery ADD envelope text, ADD part integer NOT NULL DEFAULT 0,
    ADD has_next_part boolean NOT NULL DEFAULT false, ADD skipped boolean NOT NULL DEFAULT false;
ALTER TABLE outbox.webhook_state ADD deferred bigint NOT NULL DEFAULT 0;
ALTER TABLE outbox.webhook_change ADD retry_now boolean, ADD skip uuid, ADD reason text;

-- The last page of a webhook is updated in place, and the free space keeps the updates HOT.
CREATE TABLE outbox.webhook_deferred (
    webhook_id bigint,
    page       bigint,
    lowest_id  bigint      NOT NULL,
    queued_at  timestamptz NOT NULL DEFAULT now(),
    ids        bigint[]    NOT NULL,
    PRIMARY KEY (webhook_id, page)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02);

CREATE TABLE outbox.undelivered (
    destination_id bigint      NOT NULL,
    lowest_id      bigint      NOT NULL,
    highest_id     bigint      NOT NULL,
    since          timestamptz NOT NULL DEFAULT clock_timestamp(),
    state          text        NOT NULL CHECK (state IN ('discarded', 'dropped')),
    ids            bigint[]    NOT NULL
);
CREATE INDEX undelivered_highest ON outbox.undelivered (highest_id);
-- Without a replica identity, a publication FOR ALL TABLES would make deletes fail.
ALTER TABLE outbox.undelivered REPLICA IDENTITY FULL;

INSERT INTO outbox.undelivered (destination_id, lowest_id, highest_id, since, state, ids)
SELECT webhook_id, webhook_id, newest, coalesce(dropped_at, now()), 'dropped', '{}'
  FROM outbox.webhook_state, (SELECT max(id) FROM outbox.event) AS log (newest)
 WHERE dropped > 0 AND newest IS NOT NULL;

-- The update to 1.1 changed privileges of these objects. PostgreSQL then recorded the administrator's grants on them as the
-- extension's own, so pg_dump leaves them out. No command changes that record.
DELETE FROM pg_catalog.pg_init_privs WHERE classoid = 'pg_class'::regclass AND objoid = 'outbox.relay_id'::regclass;
UPDATE pg_catalog.pg_init_privs
   SET initprivs = ARRAY[makeaclitem(proowner, proowner, 'EXECUTE', false)]
                   || CASE WHEN proname = 'capture' THEN ARRAY[makeaclitem(0, proowner, 'EXECUTE', false)] END
  FROM pg_catalog.pg_proc AS p
 WHERE (classoid, objoid) = (p.tableoid, p.oid) AND p.oid IN ('outbox.capture'::regproc, 'outbox.track'::regproc);

-- An update does not read the comment from the control file. An administrator's own comment stays.
DO $$
BEGIN
    IF pg_catalog.obj_description((SELECT oid FROM pg_catalog.pg_extension WHERE extname = 'outbox_relay'), 'pg_extension')
       = 'transactional outbox: captures row changes and relays them to RabbitMQ' THEN
        COMMENT ON EXTENSION outbox_relay IS 'transactional outbox: delivers row changes to brokers, webhooks and SQL handlers';
    END IF;
END
$$;
