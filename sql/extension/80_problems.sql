
-- Problems of delivery and retention. Each subject has a function that returns its part of outbox.problems().

CREATE OR REPLACE FUNCTION outbox.relay_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, problem, name, lane, detail FROM outbox.destination_status(max_delay, 'relay') WHERE severity <> 'ok'
$$;
COMMENT ON FUNCTION outbox.relay_problems IS
    'Internal. The part of outbox.problems() that concerns lanes, their senders and their parked events.';

CREATE OR REPLACE FUNCTION outbox.database_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'degraded', 'capture failures', NULL, NULL::smallint, format('%s changes went on without their events: outbox.reconcile() emits them', count(*))
      FROM outbox.capture_failure
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'archive fails', NULL, NULL,
           string_agg(format('slice %s, %s times in a row: %s', slice, failures, error), '; ' ORDER BY slice)
      FROM outbox.archiving
     WHERE failures > 0 AND done_at IS NULL AND outbox.kept_by(slice) @> '{archive}' AND NOT outbox.archive_is_paused()
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'archive fails', NULL, NULL,
           'it was restored or copied, and is paused: if this database replaces the original, repeat outbox.archive_to()'
     WHERE outbox.archive_is_paused()
    UNION ALL
    SELECT CASE WHEN is_urgent THEN 'failing' ELSE 'degraded' END, 'log full', NULL, NULL,
           concat('no slice is free, so the log grows where it is: outbox.slices says what keeps each',
                  CASE WHEN is_urgent THEN '. The disk will be full within a day' END)
      FROM (SELECT disk_full_at < clock_timestamp() + '1 day' FROM outbox.slices WHERE state = 'writing') AS s (is_urgent)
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
    -- The events of webhooks leave the log, so the ring of slices does not show that they fill the disk.
    SELECT 'failing', 'disk full', NULL, NULL,
           concat(format('%s are free on the disk of the log, which has %s', pg_size_pretty(free), pg_size_pretty(outbox.log_size())),
                  CASE WHEN added > free THEN format('. The backlogs of webhooks have grown by %s within a day', pg_size_pretty(added)) END,
                  '; ' || outbox.largest_overflow())
      FROM outbox.free_disk_space('outbox.event_0') AS free,
           (SELECT sum(pg_column_size(events)) FROM outbox.webhook_overflow WHERE stored_at > now() - interval '1 day') AS day (added)
     WHERE free < greatest(4 * 1024 * 1024, added);
END $$;
COMMENT ON FUNCTION outbox.database_problems IS 'Internal. The part of outbox.problems() that concerns capture and retention.';

-- Other pauses never page, because someone has chosen them. Nor does the short wait after a promotion.
CREATE OR REPLACE FUNCTION outbox.server_copy_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE current_setting('outbox_relay.restore_mark') WHEN '-1' THEN 'degraded' ELSE 'failing' END,
           'restored from a backup', NULL, NULL::smallint,
           concat(format('%s of the destinations are paused because ', count(*)),
                  coalesce(nullif(current_setting('outbox_relay.restore_evidence'), ''), 'the server was restored or copied'),
                  CASE WHEN current_setting('outbox_relay.restore_mark') <> '-1'
                       THEN ': if this server replaces the original, call outbox.resume_restored()' END)
      FROM outbox.paused_by_restore AS p JOIN outbox.destination_state AS s USING (id) JOIN outbox.destinations AS d USING (kind, name)
     WHERE NOT s.paused AND d.state = 'paused'
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.server_copy_problems IS 'Internal. The part of outbox.problems() that concerns a server that is a copy.';

CREATE OR REPLACE FUNCTION outbox.inbox_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, problem, name, lane, detail FROM outbox.destination_status(max_delay, 'inbox') WHERE severity <> 'ok'
    UNION ALL
    SELECT 'degraded', 'inbox dead letters in broker', name, NULL, format('%s in queue "%s.dlq"', messages, options ->> 'queue')
      FROM outbox.inbox, outbox.dead_letter_depth(inbox_id, (options ->> 'queue') || '.dlq') AS messages
     WHERE messages > 0
$$;
COMMENT ON FUNCTION outbox.inbox_problems IS 'Internal. The part of outbox.problems() that concerns inboxes.';

-- One row per relay, because the metric of problems has no label for the queue.
CREATE OR REPLACE FUNCTION outbox.queue_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH queues (id, name, queue) AS (
        SELECT relay_id, name, watched #>> '{}'
          FROM outbox.relay, jsonb_path_query(options, 'lax $.watch_queues[*]') AS watched
        UNION
        -- An inbox reports its own queue.
        SELECT relay_id, name, queue
          FROM outbox.relay AS r, outbox.declared_queues(relay_id, 'dead letters') AS queue
         WHERE NOT EXISTS (SELECT FROM outbox.inbox AS i
                            WHERE i.options ->> 'queue' = queue AND i.options -> 'server' IS NOT DISTINCT FROM r.options -> 'server')
    )
    SELECT 'degraded', 'dead letters in broker', name, NULL::smallint, string_agg(format('%s in queue "%s.dlq"', messages, queue), ', ' ORDER BY queue)
      FROM queues, outbox.dead_letter_depth(id, queue || '.dlq') AS messages
     WHERE messages > 0
     GROUP BY name;
END $$;
COMMENT ON FUNCTION outbox.queue_problems IS 'Internal. The part of outbox.problems() that concerns the dead-letter queues of relays.';

CREATE OR REPLACE FUNCTION outbox.webhook_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    -- There can be thousands, so each problem has one row, which names the worst.
    SELECT severity, problem, NULL, NULL::smallint,
           concat(format('%s of the webhooks in outbox.webhooks, such as "%s"', webhooks, name), ': ' || detail,
                  (SELECT format(': every DELETE for "%s" has got status 404', key)
                     FROM outbox.webhook AS w JOIN outbox.webhook_state USING (webhook_id), jsonb_each(delete_routes)
                    WHERE w.name = worst.name AND problem = 'webhook deletes nothing' ORDER BY value DESC LIMIT 1),
                  (SELECT ': ' || last_error FROM outbox.webhooks AS w
                    WHERE w.name = worst.name AND (last_error_at >= oldest_pending OR problem = 'webhook failures')),
                  CASE WHEN problem IN ('webhook behind', 'webhook backlog high', 'webhook events soon lost')
                       THEN '; ' || outbox.largest_overflow() END)
      FROM (SELECT DISTINCT ON (problem) severity, problem, name, oldest_pending, detail, count(*) OVER (PARTITION BY problem) AS webhooks
              FROM outbox.destination_status(max_delay, 'webhook') WITH ORDINALITY
             WHERE severity <> 'ok' ORDER BY problem, ordinality) AS worst
$$;
COMMENT ON FUNCTION outbox.webhook_problems IS 'Internal. The part of outbox.problems() that concerns webhooks.';

-- A later job with the same table and receiver replaces a failed one, whatever its filter, which may have been the fault.
CREATE OR REPLACE FUNCTION outbox.job_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'degraded', 'job failed', NULL, NULL::smallint, format('%s of the jobs in outbox.jobs, such as job %s', count(*), min(job_id))
      FROM outbox.job AS j
     WHERE state = 'failed' AND dismissed_at IS NULL
       AND NOT EXISTS (SELECT FROM outbox.job AS later
                        WHERE later.job_id > j.job_id AND later.relay_id = j.relay_id
                          AND later.state <> 'cancelled'
                          AND (later.target, later.webhook_id) IS NOT DISTINCT FROM (j.target, j.webhook_id))
    HAVING count(*) > 0;
END $$;
COMMENT ON FUNCTION outbox.job_problems IS 'Internal. The part of outbox.problems() that concerns backfills and replays.';

CREATE OR REPLACE FUNCTION outbox.worker_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'degraded', 'no keeper', NULL, NULL::smallint,
           'no lane is started in this database: see outbox_relay.databases, outbox_relay.max_lanes and the server''s log'
     WHERE NOT pg_is_in_recovery() AND current_setting('outbox_relay.restore_mark') <> '-1'
       AND NOT EXISTS (SELECT FROM outbox.workers() WHERE kind = 'keeper' AND NOT failed)
    UNION ALL
    -- `setting` is the limit that applies, and `reset_val` the given text.
    SELECT 'degraded', 'setting ignored', NULL, NULL,
           string_agg(format('%s = %s needs a unit, and deletes nothing', name, reset_val), '; ' ORDER BY name)
      FROM pg_settings
     WHERE name IN ('outbox_relay.max_retained', 'outbox_relay.dead_retention') AND setting = '0' AND reset_val ~ '[1-9]'
    HAVING count(*) > 0
    UNION ALL
    -- Short waits are normal while workers take turns.
    SELECT CASE WHEN max(waited) > max_delay THEN 'failing' ELSE 'degraded' END, 'no worker slot', NULL, NULL,
           format('%s of the workers, such as %s, waited for up to %s: set max_worker_processes to at least %s',
                  count(*), min(concat(kind, ' ' || name, '/' || lane)), date_trunc('second', max(waited)), max(processes_needed))
      FROM outbox.workers()
     WHERE waited > least(max_delay, '30 seconds')
    HAVING count(*) > 0;
END $$;
COMMENT ON FUNCTION outbox.worker_problems IS
    'Internal. The part of outbox.problems() that concerns the keeper, its settings and worker slots.';

CREATE OR REPLACE FUNCTION outbox.pull_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, problem, name, lane, detail FROM outbox.destination_status(max_delay, 'pull') WHERE severity <> 'ok'
$$;
COMMENT ON FUNCTION outbox.pull_problems IS 'Internal. The part of outbox.problems() that concerns adopted foreign tables.';
