
CREATE FUNCTION outbox.webhook_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    -- One tenant's endpoint must not page the operator, unless its option "critical" says so.
    SELECT CASE WHEN bool_or(p.failing) THEN 'failing' ELSE 'degraded' END, p.problem, NULL, NULL::smallint,
           format('%s of the webhooks in outbox.webhooks, such as "%s"', count(*), coalesce(min(w.name) FILTER (WHERE p.failing), min(w.name)))
      FROM outbox.webhooks AS w
     CROSS JOIN LATERAL (VALUES
           ('webhook failures', w.state = 'disabled' OR w.dead > 0 OR w.state = 'failing' AND w.since < clock_timestamp() - max_delay, false),
           ('webhook behind', w.backlog > 0 AND (SELECT true FROM outbox.webhook_delivery AS d
                                                  WHERE d.webhook_id = w.webhook_id AND NOT d.dead
                                                    AND d.queued_at < clock_timestamp() - max_delay LIMIT 1),
                              w.state <> 'paused' AND coalesce((w.options ->> 'critical')::boolean, w.workspace_id IS NULL AND w.project_id IS NULL)),
           ('webhook backlog high', w.backlog > coalesce((w.options ->> 'max_backlog')::numeric, 100000) / 2, false),
           ('webhooks restored', w.pause_reason = 'restored or copied', false),
           ('webhook overflow', w.dropped_at IS NOT NULL, false)) AS p (problem, present, failing)
     WHERE p.present AND NOT (p.problem = 'webhook behind' AND pg_is_in_recovery())
     GROUP BY p.problem
$$;
COMMENT ON FUNCTION outbox.webhook_problems IS 'The part of outbox.problems() that concerns webhooks.';
REVOKE ALL ON FUNCTION outbox.webhook_problems FROM PUBLIC;
