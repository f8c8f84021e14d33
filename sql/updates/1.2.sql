
-- The changes of release 1.2.

ALTER TABLE outbox.installation ADD restored boolean NOT NULL DEFAULT false;
ALTER TABLE outbox.relay ADD unused boolean NOT NULL DEFAULT false;

CREATE EVENT TRIGGER outbox_guard_new_objects ON ddl_command_end
    WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE FOREIGN TABLE', 'IMPORT FOREIGN SCHEMA', 'CREATE SCHEMA',
                 'CREATE TYPE', 'CREATE DOMAIN', 'ALTER DOMAIN', 'CREATE CAST', 'ALTER FUNCTION', 'ALTER ROUTINE', 'CREATE AGGREGATE',
                 'ALTER AGGREGATE')
    EXECUTE FUNCTION outbox.guard_rules();
ALTER EVENT TRIGGER outbox_guard_new_objects ENABLE ALWAYS;

CREATE TABLE outbox.pull (
    pull_id    integer     PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    target     regclass    NOT NULL UNIQUE,
    options    jsonb       NOT NULL,
    log_id     uuid        NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE outbox.pull_dead (
    id        uuid        PRIMARY KEY,
    pull_id   integer     NOT NULL,
    source    text        NOT NULL,
    fields    json        NOT NULL,
    error     text        NOT NULL,
    failed_at timestamptz NOT NULL DEFAULT now()
);

-- Before 1.2 only a direct UPDATE could have stored a transform, and nothing checked its role.
UPDATE outbox.relay SET options = options - '{transform, transform_timeout, role}'::text[] WHERE options ? 'transform';

ALTER TABLE outbox.webhook_state ADD outage_since timestamptz;
ALTER TABLE outbox.webhook_delivery ADD first_failed_at timestamptz;
ALTER TABLE outbox.webhook ADD secret_text text;
ALTER TABLE outbox.webhook_delivery ADD headers text;
ALTER TABLE outbox.webhook_attempt ADD request_headers jsonb, ADD request_body text;

-- Before 1.2 only a direct UPDATE could have stored a transform, and nothing checked its role.
UPDATE outbox.webhook SET options = options - '{transform, transform_timeout, role}'::text[] WHERE options ? 'transform';

ALTER TABLE outbox.webhook_delivery ADD awaits_transform boolean NOT NULL DEFAULT false, ADD event_id uuid;
ALTER TABLE outbox.webhook_state ADD filtered bigint NOT NULL DEFAULT 0;

-- The default gives deliveries that are already dead, or come from an older dump, their whole dead_retention.
ALTER TABLE outbox.webhook_delivery ADD died_at timestamptz NOT NULL DEFAULT now(), ADD last_error text;

DROP INDEX outbox.webhook_delivery_dead;
CREATE INDEX webhook_delivery_dead ON outbox.webhook_delivery (webhook_id, died_at) WHERE dead;

-- For traces. Pending deliveries are left out, so that sending them costs no more.
CREATE INDEX webhook_delivery_dead_message ON outbox.webhook_delivery (message_id) WHERE dead;
CREATE INDEX webhook_delivery_dead_event ON outbox.webhook_delivery (event_id) WHERE dead AND event_id IS NOT NULL;

ALTER TABLE outbox.job ADD dismissed_at timestamptz;
ALTER TABLE outbox.job ADD sqlstate text;
UPDATE outbox.job SET sqlstate = 'unknown' WHERE target IS NOT NULL AND state = 'failed';

ALTER TABLE outbox.webhook_delivery ADD job_id bigint;

-- An event's id is a clock in microseconds, so the index finds the part of the log that was written while a job ran.
-- Deliveries get no job if the system clock was set back during or shortly before it. cancel_job() then keeps them, as in 1.1.
-- The update holds its locks meanwhile, so the settings rule out a scan of the log and a quadratic join, whatever the statistics say.
CREATE FUNCTION outbox.link_deliveries_to_jobs() RETURNS void
    LANGUAGE sql SET enable_seqscan = off SET enable_nestloop = off SET jit = off AS $$
    WITH job_event AS MATERIALIZED (
        SELECT j.job_id, j.webhook_id, e.id, e.message_id
          FROM outbox.job AS j
         CROSS JOIN LATERAL (
               SELECT id, coalesce(headers ->> 'outbox-message-id', event_id::text) AS message_id FROM outbox.event
                WHERE id BETWEEN (extract(epoch FROM j.started_at) * 1000000)::bigint
                             AND coalesce((extract(epoch FROM j.finished_at + interval '1 second') * 1000000)::bigint, 9223372036854775807)
                  AND coalesce(headers ->> 'outbox-replay', headers ->> 'outbox-backfill') = j.job_id::text
               OFFSET 0) AS e  -- OFFSET keeps the subquery from being merged, so it runs once per job
         WHERE j.webhook_id = ANY (ARRAY(SELECT DISTINCT webhook_id FROM outbox.webhook_delivery))
    ), link AS (
        SELECT DISTINCT ON (d.webhook_id, d.id) d.webhook_id, d.id, e.job_id
          FROM job_event AS e
          JOIN outbox.webhook_delivery AS d ON (d.webhook_id, d.message_id::text) = (e.webhook_id, e.message_id) AND e.id <= d.id
         ORDER BY d.webhook_id, d.id, e.id DESC
    )
    UPDATE outbox.webhook_delivery AS d SET job_id = link.job_id FROM link WHERE (d.webhook_id, d.id) = (link.webhook_id, link.id)
$$;
SELECT outbox.link_deliveries_to_jobs();
DROP FUNCTION outbox.link_deliveries_to_jobs();

CREATE INDEX parked_dead_event ON outbox.parked (event_id) WHERE state = 'dead';

CREATE TYPE outbox.problem AS (severity text, problem text, relay text, lane smallint, detail text);
