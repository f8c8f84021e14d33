
-- The URL decides who gets what the transform has read.
CREATE TRIGGER guard_transform_role AFTER INSERT OR UPDATE OF url, options ON outbox.webhook
    FOR EACH ROW WHEN (new.options ? 'transform') EXECUTE FUNCTION outbox.guard_handler_role();
ALTER TABLE outbox.webhook ENABLE ALWAYS TRIGGER guard_transform_role;

-- Before 1.2 only a direct UPDATE could have stored a transform, and nothing checked its role.
UPDATE outbox.webhook SET options = options - '{transform, transform_timeout, role}'::text[] WHERE options ? 'transform';

ALTER TABLE outbox.webhook_delivery ADD awaits_transform boolean NOT NULL DEFAULT false, ADD event_id uuid;
COMMENT ON COLUMN outbox.webhook_delivery.awaits_transform IS
    'The body is still the envelope. The first result will replace it, and each further one gets the next id, which is reserved.';
COMMENT ON COLUMN outbox.webhook_delivery.event_id IS 'Set only for the second and later results of a transform, whose message_id differs from it.';

ALTER TABLE outbox.webhook_state ADD filtered bigint NOT NULL DEFAULT 0;

-- A URL can have secrets anywhere but in its host. With a volatile function such as clock_timestamp(), every join with this
-- view would compute all of its rows.
CREATE OR REPLACE VIEW outbox.webhooks AS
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
           CASE WHEN s.not_before > statement_timestamp() THEN s.not_before END AS backoff_until,
           coalesce(s.backlog, 0) AS backlog, coalesce(s.dead, 0) AS dead, coalesce(s.delivered, 0) AS delivered,
           coalesce(s.failed, 0) AS failed, coalesce(s.dropped, 0) AS dropped, s.dropped_at,
           (SELECT error FROM outbox.webhook_attempt AS a
             WHERE a.webhook_id = w.webhook_id AND error IS NOT NULL ORDER BY finished_at DESC LIMIT 1) AS last_error,
           coalesce(s.filtered, 0) AS filtered
      FROM outbox.webhook AS w
     CROSS JOIN (SELECT log_id FROM outbox.installation LIMIT 1) AS i
      LEFT JOIN outbox.webhook_state AS s USING (webhook_id)
     CROSS JOIN LATERAL (SELECT w.log_id <> i.log_id AND w.paused_at IS NULL AND s.disabled_at IS NULL) AS r (restored);
