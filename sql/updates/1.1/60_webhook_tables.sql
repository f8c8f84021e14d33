
CREATE TABLE outbox.webhook (
    webhook_id       bigint      PRIMARY KEY,
    name             text        NOT NULL UNIQUE,
    url              text        NOT NULL,
    options          jsonb       NOT NULL,
    -- gen_random_uuid() uses the strong random source. Three have more than 256 random bits.
    secret           bytea       NOT NULL DEFAULT sha256(uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())),
    old_secret       bytea,
    old_secret_until timestamptz,
    log_id           uuid        NOT NULL,
    paused_at        timestamptz,
    pause_reason     text
);
COMMENT ON TABLE outbox.webhook IS 'Webhooks with their secrets. The view outbox.webhooks shows them without.';
COMMENT ON COLUMN outbox.webhook.webhook_id IS 'From the clock of event ids. The webhook receives events with higher ids.';
COMMENT ON COLUMN outbox.webhook.log_id IS 'If it differs from outbox.installation, the webhook was restored or copied, and is paused.';

CREATE TABLE outbox.webhook_change (
    webhook_id bigint  NOT NULL,
    retry      boolean NOT NULL
);
ALTER TABLE outbox.webhook_change REPLICA IDENTITY FULL;
COMMENT ON TABLE outbox.webhook_change IS 'Webhooks that the worker has to reload. With retry, it also enables them and makes their deliveries due.';

-- These two are updated in place, and the free space keeps the updates HOT.
CREATE TABLE outbox.webhook_state (
    webhook_id    bigint PRIMARY KEY,
    last_id       bigint NOT NULL,
    backlog       bigint NOT NULL,
    dead          bigint NOT NULL,
    delivered     bigint NOT NULL,
    failed        bigint NOT NULL,
    dropped       bigint NOT NULL,
    dropped_at    timestamptz,
    failing_since timestamptz,
    disabled_at   timestamptz,
    not_before    timestamptz
) WITH (fillfactor = 45);
COMMENT ON TABLE outbox.webhook_state IS 'The counters and health of each webhook. Only the worker writes them.';

CREATE TABLE outbox.webhook_attempt (
    webhook_id  bigint,
    finished_at timestamptz NOT NULL,
    duration    interval    NOT NULL,
    message_id  uuid        NOT NULL,
    slot        integer,
    status      integer,
    event_type  text        NOT NULL,
    error       text,
    response    text        NOT NULL,
    PRIMARY KEY (webhook_id, slot)
) WITH (fillfactor = 70);
COMMENT ON TABLE outbox.webhook_attempt IS 'The last 10 successful and 20 failed requests of each webhook.';

-- As with the inbox tables, only one index suits each of the worker's queries.
CREATE TABLE outbox.webhook_delivery (
    webhook_id      bigint,
    id              bigint,
    key_hash        bigint      NOT NULL,
    queued_at       timestamptz NOT NULL DEFAULT now(),
    next_attempt_at timestamptz,
    message_id      uuid        NOT NULL,
    attempts        integer     NOT NULL,
    dead            boolean     NOT NULL,
    event_type      text        NOT NULL,
    content_type    text        NOT NULL,
    body            text        NOT NULL,
    PRIMARY KEY (id, webhook_id)
) WITH (autovacuum_vacuum_scale_factor = 0.02);
CREATE INDEX webhook_delivery_key ON outbox.webhook_delivery (webhook_id, key_hash, id) WHERE NOT dead;
CREATE INDEX webhook_delivery_due ON outbox.webhook_delivery (webhook_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL;
CREATE INDEX webhook_delivery_dead ON outbox.webhook_delivery (webhook_id) WHERE dead;
COMMENT ON TABLE outbox.webhook_delivery IS 'Pending and dead webhook deliveries.';
COMMENT ON COLUMN outbox.webhook_delivery.next_attempt_at IS 'Null if the delivery is dead, or waits behind another of its key.';

-- A URL can have secrets anywhere but in its host.
CREATE VIEW outbox.webhooks AS
    SELECT w.webhook_id, w.name, substring(w.url FROM '://(?:[^/?#]*@)?([^/?#]*)') AS host,
           w.options ->> 'workspace_id' AS workspace_id, w.options ->> 'project_id' AS project_id,
           w.options - 'headers' AS options,
           CASE WHEN w.paused_at IS NOT NULL OR restored THEN 'paused'
                WHEN w.webhook_id IN (SELECT webhook_id FROM outbox.webhook_change WHERE retry) THEN 'active'
                WHEN s.disabled_at IS NOT NULL THEN 'disabled'
                WHEN s.failing_since IS NOT NULL THEN 'failing'
                ELSE 'active' END AS state,
           coalesce(w.paused_at, s.disabled_at, s.failing_since) AS since,
           CASE WHEN restored THEN 'restored or copied' ELSE w.pause_reason END AS pause_reason,
           CASE WHEN s.not_before > clock_timestamp() THEN s.not_before END AS backoff_until,
           coalesce(s.backlog, 0) AS backlog, coalesce(s.dead, 0) AS dead, coalesce(s.delivered, 0) AS delivered,
           coalesce(s.failed, 0) AS failed, coalesce(s.dropped, 0) AS dropped, s.dropped_at,
           (SELECT error FROM outbox.webhook_attempt AS a
             WHERE a.webhook_id = w.webhook_id AND error IS NOT NULL ORDER BY finished_at DESC LIMIT 1) AS last_error
      FROM outbox.webhook AS w
     CROSS JOIN (SELECT log_id FROM outbox.installation LIMIT 1) AS i
      LEFT JOIN outbox.webhook_state AS s USING (webhook_id)
     CROSS JOIN LATERAL (SELECT w.log_id <> i.log_id AND w.paused_at IS NULL AND s.disabled_at IS NULL) AS r (restored);
COMMENT ON VIEW outbox.webhooks IS 'The state and counters of each webhook, without secrets.';

CREATE VIEW outbox.webhook_attempts AS
    SELECT name, message_id, event_type, finished_at, duration, status, error, response
      FROM outbox.webhook_attempt JOIN outbox.webhook USING (webhook_id);
COMMENT ON VIEW outbox.webhook_attempts IS 'The last 10 successful and 20 failed requests of each webhook.';

REVOKE ALL ON outbox.webhooks, outbox.webhook_attempts FROM PUBLIC;
GRANT SELECT ON outbox.webhooks TO pg_monitor;
