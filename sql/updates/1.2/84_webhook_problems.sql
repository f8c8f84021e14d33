
CREATE FUNCTION outbox.webhook_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', p.problem, NULL, NULL::smallint, format('%s in outbox.webhooks, such as "%s"', count(*), min(w.name))
      FROM outbox.webhooks AS w
     CROSS JOIN LATERAL (VALUES
           ('webhook failures', w.state = 'disabled' OR w.dead > 0 OR w.state = 'failing' AND w.since < clock_timestamp() - max_delay),
           ('webhooks restored', w.pause_reason = 'restored or copied'),
           ('webhook overflow', w.dropped_at IS NOT NULL)) AS p (problem, present)
     WHERE p.present
     GROUP BY p.problem
$$;
COMMENT ON FUNCTION outbox.webhook_problems IS 'The part of outbox.problems() that concerns webhooks.';
REVOKE ALL ON FUNCTION outbox.webhook_problems FROM PUBLIC;
