
-- Problems of delivery and retention. Each subject has a function that returns its part of outbox.problems().

CREATE OR REPLACE FUNCTION outbox.relay_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH lanes AS MATERIALIZED (
        -- The delay does not count from before the relay was created or resumed.
        SELECT s.*, coalesce(greatest(s.oldest_pending, r.created_at, r.resumed_at) < clock_timestamp() - max_delay, false)
                    AND s.oldest_pending IS NOT NULL AS late, outbox.relay_kind(r.options) AS kind,
               f.failures, f.last_at AS failed_at, f.cause,
               coalesce(s.state = 'backing off' AND f.last_at >= s.last_error_at, false) AS lacks_sender
          FROM outbox.stats() AS s
          LEFT JOIN outbox.relay AS r ON r.name = s.relay
          LEFT JOIN outbox.sender_failures() AS f ON (f.relay_id, f.lane) = (r.relay_id, s.lane)
         WHERE NOT pg_is_in_recovery()
    )
    SELECT CASE WHEN l.state = 'failing' OR l.late AND l.state <> 'paused' THEN 'failing' ELSE 'degraded' END,
           CASE WHEN l.lacks_sender THEN 'sender failed'
                WHEN l.state = 'backing off'
                     AND (l.kind <> 'broker' OR (l.relay, l.lane) IN (SELECT * FROM outbox.lanes_without_transform()))
                THEN 'handler unavailable'
                WHEN l.state = 'waiting for consumer' THEN 'no consumer'
                ELSE coalesce(trouble.problem, 'behind') END,
           l.relay, l.lane,
           concat_ws('; ', l.detail, CASE WHEN l.backlog > 0
                                          THEN format('%s events wait, the oldest since %s', l.backlog, l.oldest_pending) END)
      FROM lanes AS l
      LEFT JOIN (VALUES ('unconfigured',      'no broker'),
                        ('connecting',        'broker away'),
                        ('backing off',       'broker away'),
                        ('waiting for lease', 'no lease'),
                        ('blocked',           'broker blocks'),
                        ('waiting for queue', 'consumers behind'),
                        ('holding',           'held'),
                        ('probing',           'held'),
                        ('paused',            'paused'),
                        ('stopped',           'no worker'),
                        ('failing',           'lane fails')) AS trouble (state, problem) USING (state)
     WHERE l.late
        OR CASE l.state WHEN 'connecting' THEN l.last_error_at > l.since - interval '1 minute' -- not the first try
                        WHEN 'stopped' THEN l.backlog > 0
                        ELSE trouble.problem IS NOT NULL END
    UNION ALL
    SELECT 'degraded', 'sender failed', l.relay, l.lane,
           format('at %s, %s (failures: %s)', date_trunc('second', l.failed_at), l.cause, l.failures)
      FROM lanes AS l
     WHERE l.failed_at > clock_timestamp() - max_delay AND NOT l.lacks_sender
    UNION ALL
    SELECT 'degraded', 'dead events', l.relay, NULL, format('%s: see outbox.dead_letters', l.dead)
      FROM lanes AS l
     WHERE l.dead > 0
    UNION ALL
    -- An unroutable event is reported immediately, because no retry helps until an operator acts.
    SELECT 'degraded', 'parked events', r.name, NULL,
           concat(format('%s, the oldest since %s: see outbox.parked', count(*), min(p.parked_at)),
                  '; no queue takes routing key "' || min(p.routing_key) FILTER (WHERE p.reason = 'unroutable')
                  || '": bind a queue, or discard these events with the option event_types or on_unroutable. '
                     'If the write was denied, grant it instead')
      FROM outbox.parked AS p
      JOIN outbox.relay AS r USING (relay_id)
     WHERE p.state = 'parked'
     GROUP BY r.name
    HAVING min(p.parked_at) < clock_timestamp() - max_delay OR bool_or(p.reason = 'unroutable')
$$;
COMMENT ON FUNCTION outbox.relay_problems IS
    'Internal. The part of outbox.problems() that concerns lanes, their senders and their parked events.';

CREATE OR REPLACE FUNCTION outbox.database_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'capture failures', NULL, NULL::smallint, format('%s changes went on without their events: outbox.reconcile() emits them', count(*))
      FROM outbox.capture_failure
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'archive fails', NULL, NULL,
           string_agg(format('slice %s, %s times in a row: %s', slice, failures, error), '; ' ORDER BY slice)
      FROM outbox.archiving
     WHERE failures > 0 AND done_at IS NULL AND outbox.kept_by(slice) @> '{archive}'
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'log full', NULL, NULL, 'no slice is free, so the log grows where it is: outbox.slices says what keeps each'
     WHERE outbox.turn_due() AND NOT EXISTS (SELECT FROM outbox.slice WHERE until IS NULL AND NOT writing)
    UNION ALL
    SELECT 'degraded', 'events soon lost', r.name, NULL::smallint,
           format('the log has %s, and above %s the relay loses what it has not settled', pg_size_pretty(outbox.log_size()),
                  pg_size_pretty(outbox.max_retained(r.options)))
      FROM outbox.relay AS r
     WHERE outbox.log_size() > 0.7 * outbox.max_retained(r.options)
       AND EXISTS (SELECT FROM outbox.slice AS s CROSS JOIN LATERAL outbox.unsettled_in(s.slice) AS u
                    WHERE s.until IS NOT NULL AND u.relay_id = r.relay_id)
    UNION ALL
    SELECT 'failing', 'disk full', NULL, NULL, format('%s are free on the disk of the log, which has %s', pg_size_pretty(free), pg_size_pretty(outbox.log_size()))
      FROM outbox.free_disk_space('outbox.event_0') AS free
     WHERE free < 4 * 1024 * 1024
$$;
COMMENT ON FUNCTION outbox.database_problems IS 'Internal. The part of outbox.problems() that concerns capture and retention.';

CREATE OR REPLACE FUNCTION outbox.inbox_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.problem, s.inbox, NULL::smallint, p.detail
      FROM outbox.inbox_stats() AS s
      JOIN outbox.inbox AS i ON i.name = s.inbox
     CROSS JOIN LATERAL (SELECT clock_timestamp() - greatest(s.since, i.created_at, pg_postmaster_start_time())) AS state (age)
     CROSS JOIN LATERAL (VALUES
           ('inbox stalled', s.state NOT IN ('idle', 'relaying', 'paused') AND (s.state NOT IN ('stopped', 'starting', 'holding') OR age > '2 seconds'),
                             s.state = 'failing' OR age > max_delay, concat_ws(': ', s.state, s.detail)),
           ('inbox behind', s.state = 'relaying' AND age > max_delay, false, format('the queue has not been empty since %s', s.since)),
           ('inbox paused', s.state = 'paused', false, s.detail),
           ('inbox failures', s.dead > 0 OR s.oldest_parked < clock_timestamp() - max_delay, false,
                              format('%s dead and %s parked events: see outbox.inbox_parked', s.dead, s.parked))
           ) AS p (problem, present, failing, detail)
     WHERE p.present AND NOT pg_is_in_recovery()
$$;
COMMENT ON FUNCTION outbox.inbox_problems IS 'Internal. The part of outbox.problems() that concerns inboxes.';

-- One row per relay or inbox, because the metric of problems has no label for the queue.
CREATE OR REPLACE FUNCTION outbox.queue_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH queues (problem, id, name, queue) AS (
        SELECT 'dead letters in broker', relay_id, name, watched #>> '{}'
          FROM outbox.relay, jsonb_path_query(options, 'lax $.watch_queues[*]') AS watched
        UNION ALL
        SELECT 'inbox dead letters in broker', inbox_id, name, options ->> 'queue' FROM outbox.inbox
    )
    SELECT 'degraded', problem, name, NULL::smallint, string_agg(format('%s in queue "%s.dlq"', messages, queue), ', ' ORDER BY queue)
      FROM queues, outbox.dead_letter_depth(id, queue || '.dlq') AS messages
     WHERE messages > 0
     GROUP BY problem, name
$$;
COMMENT ON FUNCTION outbox.queue_problems IS 'Internal. The part of outbox.problems() that concerns the dead-letter queues of RabbitMQ.';

CREATE OR REPLACE FUNCTION outbox.webhook_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    -- The highest id that has used half of the log's retention, by time or by size, and the same for max_retained.
    WITH older_half (of_retention, of_limit) AS MATERIALIZED (
        SELECT greatest((extract(epoch FROM clock_timestamp() - current_setting('outbox_relay.retention')::interval / 2) * 1000000)::bigint,
                        max(highest) FILTER (WHERE size_from_here > outbox.retention_size() / 2)),
               max(highest) FILTER (WHERE size_from_here > outbox.max_retained('{}') / 2)
          FROM (SELECT highest, sum(pg_total_relation_size(format('outbox.event_%s', s.slice))) OVER (ORDER BY s.until DESC NULLS FIRST)
                  FROM outbox.slice AS s, LATERAL (SELECT max(id) FROM outbox.event AS e WHERE e.slice = s.slice) AS e (highest)
                 WHERE highest IS NOT NULL) AS slices (highest, size_from_here)
    )
    -- One tenant's endpoint must not page the operator, unless its option "critical" says so.
    SELECT CASE WHEN bool_or(p.failing) THEN 'failing' ELSE 'degraded' END, p.problem, NULL, NULL::smallint,
           format('%s of the webhooks in outbox.webhooks, such as "%s"', count(*), coalesce(min(w.name) FILTER (WHERE p.failing), min(w.name)))
      FROM outbox.webhooks AS w
     -- VALUES would set up its subqueries again for each webhook, which takes most of the time.
     CROSS JOIN LATERAL (
           SELECT 'webhook failures', w.state = 'disabled' OR w.dead > 0 OR w.state = 'failing' AND w.since < clock_timestamp() - max_delay, false
           UNION ALL
           SELECT 'webhook behind', w.backlog > 0 AND outbox.has_pending_since(w.webhook_id, clock_timestamp() - max_delay),
                  w.state <> 'paused' AND outbox.is_critical(w.options)
           UNION ALL
           SELECT 'webhook events soon lost',
                  w.deferred > 0 AND (SELECT lowest_id FROM outbox.webhook_deferred AS d WHERE d.webhook_id = w.webhook_id ORDER BY page LIMIT 1)
                                     <= CASE WHEN outbox.is_critical(w.options) AND w.state = 'active' THEN (SELECT of_limit FROM older_half)
                                             ELSE (SELECT greatest(of_retention, of_limit) FROM older_half) END,
                  outbox.is_critical(w.options)
           UNION ALL
           SELECT 'webhook backlog high', w.backlog > outbox.half_max_backlog(w.options), false
           UNION ALL
           SELECT 'webhooks restored',
                  w.state = 'paused' AND w.webhook_id IN (SELECT id FROM outbox.destination_state WHERE kind = 'webhook' AND restored AND NOT paused),
                  false
           UNION ALL
           SELECT 'webhook overflow', w.dropped_at IS NOT NULL, false) AS p (problem, present, failing)
     WHERE p.present AND NOT (p.problem = 'webhook behind' AND pg_is_in_recovery())
     GROUP BY p.problem
$$;
COMMENT ON FUNCTION outbox.webhook_problems IS 'Internal. The part of outbox.problems() that concerns webhooks.';

-- A later job with the same table and receiver replaces a failed one, whatever its filter, which may have been the fault.
CREATE OR REPLACE FUNCTION outbox.job_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'job failed', NULL, NULL::smallint, format('%s of the jobs in outbox.jobs, such as job %s', count(*), min(job_id))
      FROM outbox.job AS j
     WHERE state = 'failed' AND dismissed_at IS NULL
       AND NOT EXISTS (SELECT FROM outbox.job AS later
                        WHERE later.job_id > j.job_id AND later.relay_id = j.relay_id
                          AND later.state <> 'cancelled'
                          AND (later.target, later.webhook_id) IS NOT DISTINCT FROM (j.target, j.webhook_id))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.job_problems IS 'Internal. The part of outbox.problems() that concerns backfills and replays.';

CREATE OR REPLACE FUNCTION outbox.worker_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'no keeper', NULL, NULL::smallint,
           'no lane is started in this database: see outbox_relay.databases, outbox_relay.max_lanes and the server''s log'
     WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM outbox.workers() WHERE kind = 'keeper' AND NOT failed)
    UNION ALL
    -- Short waits are normal while workers take turns.
    SELECT CASE WHEN max(waited) > max_delay THEN 'failing' ELSE 'degraded' END, 'no worker slot', NULL, NULL,
           format('%s of the workers, such as %s, waited for up to %s: set max_worker_processes to at least %s',
                  count(*), min(concat(kind, ' ' || name, '/' || lane)), date_trunc('second', max(waited)), max(processes_needed))
      FROM outbox.workers()
     WHERE waited > least(max_delay, '30 seconds')
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.worker_problems IS
    'Internal. The part of outbox.problems() that concerns the keeper and worker slots.';

CREATE OR REPLACE FUNCTION outbox.pull_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.problem, s.source, NULL::smallint, p.detail
      FROM outbox.pull_stats() AS s
     CROSS JOIN LATERAL (VALUES
           ('pull stalled', s.state IN ('backing off', 'failing', 'holding') OR s.state <> 'paused' AND s.lag > max_delay,
                            s.state = 'failing' OR s.lag > max_delay,
                            format('not caught up for %s: %s', date_trunc('second', s.lag), concat_ws(': ', s.state, s.detail))),
           ('pull incomplete', s.state IN ('idle', 'relaying') AND s.detail IS NOT NULL, false, s.detail),
           ('pull paused', s.state = 'paused', false, s.detail),
           ('pull failures', s.dead > 0, false, format('%s invalid rows: see outbox.dead_letters', s.dead))
           ) AS p (problem, present, failing, detail)
     WHERE p.present AND NOT pg_is_in_recovery()
$$;
COMMENT ON FUNCTION outbox.pull_problems IS 'Internal. The part of outbox.problems() that concerns adopted foreign tables.';
