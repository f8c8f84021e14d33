-- The history of the last day. The keeper samples the counters once a minute, and writes only those that have changed, so
-- an idle database writes nothing. Each destination keeps its last sample, from which the next one counts.

-- The counters of the relay outbox.webhooks include those of all webhooks, so a sum must leave the webhooks out.
CREATE OR REPLACE VIEW outbox.destination_counters (kind, id, name, delivered, failed, backlog, counted_since, is_active) AS
    SELECT 'relay', relay_id::bigint, relay, sum(confirmed)::bigint, sum(refused + returned)::bigint,
           (coalesce(sum(backlog + parked), 0)
            + (SELECT coalesce(sum(w.backlog), 0) FROM outbox.webhooks AS w WHERE relay = 'outbox.webhooks'))::bigint,
           min(counted_since), true
      FROM outbox.stats() JOIN (SELECT relay_id, name FROM outbox.relay) AS r ON r.name = relay
     WHERE state <> 'unused' GROUP BY relay_id, relay
    UNION ALL
    SELECT 'webhook', webhook_id, name, delivered, failed, backlog, to_timestamp(webhook_id / 1000000.0), state = 'active'
      FROM outbox.webhooks
    UNION ALL
    SELECT 'inbox', inbox_id::bigint, inbox, handled, failed, parked, created_at, true
      FROM outbox.inbox_stats() JOIN outbox.inbox AS i ON i.name = inbox
    UNION ALL
    SELECT 'pull', pull_id::bigint, source, pulled, errors, 0, created_at, true
      FROM outbox.pull_stats() JOIN outbox.pull ON target::text = source;
COMMENT ON VIEW outbox.destination_counters IS 'Internal. The counters that outbox.history() follows.';

-- The active webhooks share 100 samples a minute, and so do the others. With more, their periods are longer.
-- A first sample covers the destination's whole life. It counts nothing if that is long, because the counts have no times.
-- A relay's totals also fall when it loses lanes, so only its counted_since shows a reset.
-- What was counted just before a restart has no sample yet, so the next one reaches back to the last.
CREATE OR REPLACE FUNCTION outbox.next_samples(elapsed interval, kinds text[], only_name text)
    RETURNS TABLE (sample outbox.sample, due_at timestamptz, is_active boolean)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS $$
#variable_conflict use_column
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    active_minutes numeric;
    other_minutes numeric;
BEGIN
    SELECT ceil(count(*) FILTER (WHERE state = 'active') / 100.0), ceil(count(*) FILTER (WHERE state <> 'active') / 100.0)
      INTO active_minutes, other_minutes FROM outbox.webhooks WHERE 'webhook' = ANY (kinds);
    RETURN QUERY
    SELECT ROW(c.kind, c.id, at,
               CASE WHEN last.until IS NULL THEN greatest(c.counted_since, at - longest_first)
                    WHEN last.until < pg_postmaster_start_time() AND last.until > at - interval '10 minutes' THEN last.until
                    ELSE greatest(last.until, at - greatest(elapsed, period)) END,
               CASE WHEN from_zero THEN c.delivered ELSE greatest(c.delivered - last.total_delivered, 0) END,
               CASE WHEN from_zero THEN c.failed ELSE greatest(c.failed - last.total_failed, 0) END,
               c.backlog, c.delivered, c.failed, c.counted_since)::outbox.sample,
           coalesce(last.until + period - interval '1 minute', '-infinity'), c.is_active
      FROM outbox.destination_counters AS c
      LEFT JOIN LATERAL (SELECT * FROM outbox.sample AS s WHERE (s.kind, s.id) = (c.kind, c.id)
                          ORDER BY s.until DESC LIMIT 1) AS last ON true,
           LATERAL (SELECT interval '1 minute' * CASE WHEN c.kind <> 'webhook' THEN 1
                                                      WHEN c.is_active THEN active_minutes ELSE other_minutes END) AS p (period),
           LATERAL (SELECT period + interval '1 hour') AS l (longest_first),
           LATERAL (SELECT CASE WHEN last.until IS NULL THEN c.counted_since > at - longest_first
                                WHEN c.kind = 'relay' THEN c.counted_since IS DISTINCT FROM last.counted_since
                                ELSE c.delivered < last.total_delivered OR c.failed < last.total_failed END) AS z (from_zero)
     WHERE c.kind = ANY (kinds) AND (only_name IS NULL OR c.name = only_name)
       AND (from_zero AND c.delivered + c.failed > 0
            OR (c.delivered, c.failed, c.backlog) IS DISTINCT FROM (last.total_delivered, last.total_failed, last.backlog));
END
$$;
COMMENT ON FUNCTION outbox.next_samples IS
    'Internal. Returns what has changed since each destination''s last sample. elapsed is the time since the keeper last looked.';

CREATE OR REPLACE FUNCTION outbox.record_history(elapsed interval) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    INSERT INTO outbox.sample
    SELECT (sample).* FROM outbox.next_samples(elapsed, '{relay, inbox, pull}', NULL)
    UNION ALL
    SELECT (sample).* FROM (SELECT sample, row_number() OVER (PARTITION BY is_active ORDER BY due_at) AS turn
                              FROM outbox.next_samples(elapsed, '{webhook}', NULL) WHERE due_at < (sample).until) AS due
     WHERE turn <= 100
        ON CONFLICT DO NOTHING;

    -- The newest sample that is older than a day stays, because it has the backlog with which the day began.
    -- The limit keeps the keeper from being busy for long after the server has been down.
    DELETE FROM outbox.sample WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM outbox.sample AS s
         WHERE until < now() - interval '1 day'
           AND (EXISTS (SELECT FROM outbox.sample AS later
                         WHERE (later.kind, later.id) = (s.kind, s.id) AND later.until > s.until
                           AND later.until < now() - interval '1 day')
                OR (kind, id) NOT IN (SELECT kind, id FROM outbox.destination_state))
         LIMIT 10000));
$$;
COMMENT ON FUNCTION outbox.record_history IS 'Internal. Stores the samples that are due, and deletes those that are no longer needed.';

CREATE OR REPLACE FUNCTION outbox.history(kind text DEFAULT NULL, name text DEFAULT NULL)
    RETURNS TABLE (since timestamptz, until timestamptz, delivered bigint, failed bigint, backlog bigint)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
#variable_conflict use_column
DECLARE
    kinds CONSTANT text[] := CASE WHEN $1 IS NULL THEN '{relay, inbox, pull}' ELSE ARRAY[$1] END;
    ids CONSTANT bigint[] := ARRAY(SELECT id FROM outbox.destination_state WHERE kind = ANY (kinds) AND ($2 IS NULL OR name = $2));
BEGIN
    IF ($1 IS NULL) <> ($2 IS NULL) OR $1 IS NOT NULL AND ids = '{}' THEN
        RAISE undefined_object USING MESSAGE = format('%s "%s" does not exist', coalesce($1, 'destination'), $2),
              HINT = 'Give a kind and a name from outbox.destinations, or neither for the sum of all.';
    END IF;
    -- A backlog lasts until its destination's next sample, so the sum adds up the changes.
    RETURN QUERY
    SELECT since, until, sum(delivered)::bigint, sum(failed)::bigint, (sum(sum(growth)) OVER (ORDER BY until))::bigint
      FROM (SELECT *, backlog - lag(backlog, 1, 0::bigint) OVER (PARTITION BY kind, id ORDER BY until) AS growth
              FROM (SELECT * FROM outbox.sample WHERE kind = ANY (kinds) AND id = ANY (ids)
                    UNION ALL
                    SELECT (sample).* FROM outbox.next_samples('1 minute', kinds, $2) WHERE NOT pg_is_in_recovery()
                   ) AS samples) AS changes
     GROUP BY until, since ORDER BY until, since;
END
$$;
COMMENT ON FUNCTION outbox.history IS
    'Returns the deliveries, failures and backlog of a destination in the last day, or their sums for all. Errors: undefined_object.';
