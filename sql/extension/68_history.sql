
-- The history of the last day. The keeper samples the counters once a minute, and writes only those that have changed, so
-- an idle database writes nothing. Each destination keeps its last sample, from which the next one counts.

CREATE OR REPLACE VIEW outbox.destination_counters (kind, name, delivered, failed, backlog, counted_since, is_failing) AS
    -- The relay for webhooks stands for all of them.
    SELECT 'relay', relay, sum(confirmed)::bigint, sum(refused + returned)::bigint,
           (coalesce(sum(backlog + parked), 0)
            + (SELECT coalesce(sum(w.backlog), 0) FROM outbox.webhooks AS w WHERE relay = 'outbox.webhooks'))::bigint,
           min(counted_since), false
      FROM outbox.stats() WHERE state <> 'unused' GROUP BY relay
    UNION ALL
    SELECT 'webhook', name, delivered, failed, backlog, to_timestamp(webhook_id / 1000000.0), state <> 'active' FROM outbox.webhooks
    UNION ALL
    SELECT 'inbox', inbox, handled, failed, parked, created_at, false FROM outbox.inbox_stats() JOIN outbox.inbox AS i ON i.name = inbox
    UNION ALL
    SELECT 'pull', source, pulled, errors, 0, created_at, false FROM outbox.pull_stats() JOIN outbox.pull ON target::text = source;
COMMENT ON VIEW outbox.destination_counters IS 'Internal. The counters that outbox.history() follows.';

-- With more than 100 webhooks, those that work are sampled less often, in proportion to their number. A counter that has
-- fallen was reset. A first sample covers the destination's whole life, and so counts nothing if that is over a day.
CREATE OR REPLACE FUNCTION outbox.next_samples(elapsed interval, kinds text[], only_name text)
    RETURNS TABLE (sample outbox.sample, is_due boolean, is_failing boolean)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS $$
#variable_conflict use_column
DECLARE
    webhook_period CONSTANT interval := ceil((SELECT count(*) FROM outbox.webhook) / 100.0) * interval '1 minute';
    at CONSTANT timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT ROW(c.kind, c.name, at,
               CASE WHEN last.until IS NULL THEN greatest(c.counted_since, at - interval '1 day')
                    ELSE greatest(last.until, at - greatest(elapsed, period)) END,
               CASE WHEN NOT counts THEN 0 WHEN c.delivered >= last.total_delivered THEN c.delivered - last.total_delivered ELSE c.delivered END,
               CASE WHEN NOT counts THEN 0 WHEN c.failed >= last.total_failed THEN c.failed - last.total_failed ELSE c.failed END,
               c.backlog, c.delivered, c.failed)::outbox.sample,
           coalesce(last.until < at - period + interval '1 minute', true), c.is_failing
      FROM outbox.destination_counters AS c
      LEFT JOIN LATERAL (SELECT * FROM outbox.sample AS s WHERE (s.kind, s.name) = (c.kind, c.name) ORDER BY s.until DESC LIMIT 1) AS last ON true
     CROSS JOIN LATERAL (SELECT CASE WHEN c.kind = 'webhook' AND NOT c.is_failing THEN webhook_period ELSE '1 minute' END,
                                last.until IS NOT NULL OR c.counted_since > at - interval '1 day') AS p (period, counts)
     WHERE c.kind = ANY (kinds) AND (only_name IS NULL OR c.name = only_name)
       AND (c.delivered, c.failed, c.backlog) IS DISTINCT FROM (last.total_delivered, last.total_failed, last.backlog);
END
$$;
COMMENT ON FUNCTION outbox.next_samples IS
    'Internal. Returns what has changed since each destination''s last sample. elapsed is the time since the keeper last looked.';

CREATE OR REPLACE FUNCTION outbox.record_history(elapsed interval) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    INSERT INTO outbox.sample
    SELECT (sample).* FROM outbox.next_samples(elapsed, '{relay, inbox, pull}', NULL)
    UNION ALL
    (SELECT (sample).* FROM outbox.next_samples(elapsed, '{webhook}', NULL) WHERE is_due ORDER BY NOT is_failing, random() LIMIT 200)
        ON CONFLICT DO NOTHING;

    DELETE FROM outbox.sample AS s
     WHERE until < now() - interval '1 day'
       AND (EXISTS (SELECT FROM outbox.sample AS later WHERE (later.kind, later.name) = (s.kind, s.name) AND later.until > s.until AND later.until < now() - interval '1 day')
            OR (kind, name) NOT IN (SELECT kind, name FROM outbox.destination_state));
$$;
COMMENT ON FUNCTION outbox.record_history IS 'Internal. Stores the samples that are due, and deletes those that are no longer needed.';

CREATE OR REPLACE FUNCTION outbox.history(kind text DEFAULT NULL, name text DEFAULT NULL)
    RETURNS TABLE (since timestamptz, until timestamptz, delivered bigint, failed bigint, backlog bigint)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
#variable_conflict use_column
DECLARE
    kinds CONSTANT text[] := CASE WHEN $1 IS NULL THEN '{relay, inbox, pull}' ELSE ARRAY[$1] END;
BEGIN
    IF ($1 IS NULL) <> ($2 IS NULL) OR $1 IS NOT NULL AND NOT EXISTS (SELECT FROM outbox.destination_state WHERE (kind, name) = ($1, $2)) THEN
        RAISE undefined_object USING MESSAGE = format('%s "%s" does not exist', coalesce($1, 'destination'), $2),
              HINT = 'Give a kind and a name from outbox.destinations, or neither for the sum of all.';
    END IF;
    -- A backlog lasts until its destination's next sample, so the sum adds up the changes.
    RETURN QUERY
    SELECT since, until, sum(delivered)::bigint, sum(failed)::bigint, (sum(sum(growth)) OVER (ORDER BY until))::bigint
      FROM (SELECT *, backlog - lag(backlog, 1, 0::bigint) OVER (PARTITION BY kind, name ORDER BY until) AS growth
              FROM (SELECT * FROM outbox.sample
                     WHERE kind = ANY (kinds) AND ($2 IS NULL OR name = $2) AND (kind, name) IN (SELECT kind, name FROM outbox.destination_state)
                    UNION ALL
                    SELECT (sample).* FROM outbox.next_samples('1 minute', kinds, $2) WHERE NOT pg_is_in_recovery()) AS samples) AS changes
     GROUP BY until, since ORDER BY until, since;
END
$$;
COMMENT ON FUNCTION outbox.history IS
    'Returns the deliveries, failures and backlog of a destination in the last day, or their sums for all. Errors: undefined_object.';
