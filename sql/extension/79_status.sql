
-- The status of destinations. Only this file judges them: outbox.problems(), the metrics and the console read the result.
--
-- A destination is stalled if it delivers nothing on some route. That is degraded within seconds, and failing once events are
-- late. So is one that mostly fails: events of several keys fail, and more have begun to wait than were delivered meanwhile.
-- base/failure_policy.hpp counts that for every kind. The other rules below see what no share can: a single blocked key, events
-- that are unroutable or die before they are late, and an unavailable receiver with one event.
--
-- A bad event among good ones is never failing, and neither are the events of its key that wait behind it.

CREATE OR REPLACE FUNCTION outbox.lane_outcomes(id integer, lane integer)
    RETURNS TABLE (failing_since timestamptz, outage_since timestamptz, succeeded_at timestamptz, delivered_at timestamptz)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lane_outcomes';
COMMENT ON FUNCTION outbox.lane_outcomes IS
    'Internal. The times of the failure policy of a lane or inbox, and about when its worker last delivered on any route. '
    'outage_since is null while only events fail that had failed before the last success. A lane that mostly fails has an outage.';

-- A few bad events in a row look like an outage until the next success.
CREATE OR REPLACE FUNCTION outbox.is_stalled(failing_since timestamptz, outage_since timestamptz, blocks_events boolean) RETURNS boolean
    LANGUAGE sql
    RETURN (coalesce(outage_since, CASE WHEN blocks_events THEN failing_since END) < clock_timestamp() - interval '2 seconds') IS TRUE;
COMMENT ON FUNCTION outbox.is_stalled IS
    'Internal. Whether nothing has succeeded for a while, because of an outage, or of a failing event that others wait behind.';

CREATE OR REPLACE FUNCTION outbox.lane_status(max_delay interval, lanes outbox.stat_relay[]) RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH lanes AS MATERIALIZED (
        SELECT s.*, o.*, r.relay_id, r.lanes, greatest(r.created_at, r.resumed_at) AS started_at, outbox.relay_kind(r.options) AS kind,
               f.failures, f.last_at AS failed_at, f.cause,
               coalesce(s.state = 'backing off' AND f.last_at >= s.last_error_at, false) AS lacks_sender,
               -- delivered_at is noted late, so it can follow a failure of the same batch.
               max(greatest(succeeded_at, delivered_at - interval '1 second')) OVER (PARTITION BY s.relay) > failing_since AS others_flow
          FROM unnest($2) AS s
          LEFT JOIN outbox.relay AS r ON r.name = s.relay
          LEFT JOIN outbox.lane_outcomes(r.relay_id, s.lane) AS o ON true
          LEFT JOIN outbox.sender_failures() AS f ON (f.relay_id, f.lane) = (r.relay_id, s.lane)
    ), parked AS (
        SELECT relay_id, lane, sum(events)::bigint AS events, min(oldest) AS oldest, max(newest) FILTER (WHERE is_refused AND events > 1) AS blocked_at
          FROM (SELECT relay_id, CASE r.lanes WHEN 1 THEN 0 ELSE outbox.lane_of_key(r.lanes, id, entity_type, entity_id, ordering_key) END,
                       count(*), min(parked_at), max(since), bool_or(reason = 'refused')
                  FROM outbox.parked JOIN (SELECT DISTINCT relay_id, lanes FROM lanes
                                            WHERE failing_since IS NOT NULL OR oldest_pending < now() - max_delay) AS r USING (relay_id)
                 WHERE state = 'parked' GROUP BY 1, 2, coalesce(key_hash, id)) AS keys (relay_id, lane, events, oldest, newest, is_refused)
         GROUP BY relay_id, lane
    ), judged AS (
        -- The delay does not count from before the relay was created or resumed.
        SELECT l.*, stalled, backlog + coalesce(p.events, 0) AS events, least(oldest_pending, p.oldest) AS oldest,
               waits_since IS NOT NULL AND greatest(waits_since, started_at) < clock_timestamp() - max_delay AS late
          FROM lanes AS l LEFT JOIN parked AS p USING (relay_id, lane),
               LATERAL (SELECT outbox.is_stalled(failing_since, outage_since, blocked_at >= coalesce(succeeded_at, '-infinity') AND others_flow IS NOT TRUE)
                               AND (backlog > 0 OR p.events IS NOT NULL)) AS s (stalled),
               least(oldest_pending, CASE WHEN stalled THEN failing_since END) AS waits_since
    )
    SELECT 'relay', relay, lane, CASE WHEN state = 'failing' OR late AND state <> 'paused' THEN 'failing' ELSE 'degraded' END,
           CASE WHEN state = 'paused' THEN 'paused' WHEN problem = 'behind' THEN 'late' ELSE 'stalled' END, problem,
           -- A lane changes its state with each attempt to connect.
           CASE state WHEN 'paused' THEN since ELSE least(CASE WHEN stalled THEN failing_since ELSE since END, oldest_pending) END,
           oldest, events, true,
           concat_ws('; ', detail, CASE WHEN (stalled OR outage_since IS NOT NULL OR kind = 'consumer' AND last_error_at > oldest_pending)
                                             AND strpos(coalesce(detail, ''), last_error) = 0
                                        THEN 'last error: ' || last_error END,
                     CASE WHEN events > 0 THEN format('%s events wait, the oldest since %s', events, oldest) END)
      FROM judged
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
                        ('failing',           'lane fails')) AS troubles (state, trouble) USING (state),
           LATERAL (SELECT CASE WHEN lacks_sender THEN 'sender failed'
                                WHEN state = 'backing off'
                                     AND (kind <> 'broker' OR (relay, lane) IN (SELECT * FROM outbox.lanes_without_transform()))
                                THEN 'handler unavailable'
                                WHEN state = 'waiting for consumer' THEN 'no consumer'
                                ELSE coalesce(trouble, CASE WHEN stalled THEN 'held' ELSE 'behind' END) END) AS p (problem)
     WHERE late OR stalled
        OR CASE state WHEN 'connecting' THEN last_error_at > since - interval '1 minute' -- not the first try
                      WHEN 'stopped' THEN backlog > 0
                      ELSE trouble IS NOT NULL END
    UNION ALL
    SELECT 'relay', relay, lane, 'degraded', 'working', 'sender failed', failed_at, oldest_pending, backlog, true,
           format('at %s, %s (failures: %s)', date_trunc('second', failed_at), cause, failures)
      FROM lanes
     WHERE failed_at > clock_timestamp() - max_delay AND NOT lacks_sender;
END $$;
COMMENT ON FUNCTION outbox.lane_status IS 'Internal. The part of outbox.relay_status() that concerns these lanes and their senders.';

-- Unroutable events do not feed the failure policy, so the same evidence is taken from the parked events: several keys, or one
-- that has got another event since the relay last delivered anything.
CREATE OR REPLACE FUNCTION outbox.unroutable_since(relay_id integer, lanes integer) RETURNS timestamptz
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH keys AS (
        SELECT count(*) AS events, min(parked_at) AS oldest, max(created_at) AS newest
          -- A subquery for the unroutable routing keys would be run again for each row, once it no longer fits into work_mem.
          FROM (SELECT coalesce(key_hash, id) AS key, parked_at, created_at,
                       bool_or(reason = 'unroutable') OVER (PARTITION BY routing_key COLLATE "C") AS has_no_queue
                  FROM outbox.parked WHERE relay_id = $1 AND state = 'parked') AS parked
         GROUP BY key HAVING bool_or(has_no_queue)
         ORDER BY oldest LIMIT 2
    )
    SELECT CASE WHEN count(*) > 1 THEN max(oldest)
                WHEN delivered_at IS NULL OR bool_or(events > 1 AND newest > delivered_at) THEN greatest(max(oldest), delivered_at) END
      FROM keys, (SELECT max(delivered_at) FROM generate_series(0, $2 - 1) AS lane, outbox.lane_outcomes($1, lane)) AS l (delivered_at)
     GROUP BY delivered_at
$$;
COMMENT ON FUNCTION outbox.unroutable_since IS 'Internal. Since when unroutable events have stalled the relay. Null if they have not.';

-- Events that are dead immediately, such as invalid messages, are never late. Relays and inboxes share their IDs.
CREATE OR REPLACE FUNCTION outbox.only_deaths(id integer, lanes integer, max_delay interval) RETURNS boolean
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT min(key) <> max(key) AND max(parked_at) - min(parked_at) > max_delay
      FROM (SELECT coalesce(key_hash, id), parked_at FROM outbox.parked WHERE relay_id = $1 AND state = 'dead' AND reason <> 'skipped'
            UNION ALL
            SELECT coalesce(key_hash, id), parked_at FROM outbox.inbox_parked WHERE inbox_id = $1 AND state = 'dead' AND NOT skipped) AS d (key, parked_at)
     WHERE parked_at > (SELECT coalesce(max(greatest(succeeded_at, delivered_at)), pg_postmaster_start_time())
                          FROM generate_series(0, $2 - 1) AS lane, outbox.lane_outcomes($1, lane))
$$;
COMMENT ON FUNCTION outbox.only_deaths IS
    'Internal. Whether events of several keys have died at a relay or inbox for longer than max_delay, without a delivery since.';

CREATE OR REPLACE FUNCTION outbox.unroutable_advice(protocol text, has_exchange boolean, routing_key text) RETURNS text
    LANGUAGE c IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_unroutable_advice';
COMMENT ON FUNCTION outbox.unroutable_advice IS 'Internal. What to do about unroutable events, in the terms of their broker.';

CREATE OR REPLACE FUNCTION outbox.relay_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH lanes AS MATERIALIZED (
        SELECT s AS stats, s.* FROM outbox.stat_relay AS s WHERE NOT pg_is_in_recovery()
    ), of_lanes AS MATERIALIZED (
        SELECT * FROM outbox.lane_status(max_delay, ARRAY(SELECT stats FROM lanes))
    ), relays AS MATERIALIZED (
        SELECT r.name, r.relay_id, r.options, r.lanes, r.lost_at, r.resumed_at, p.*, l.dead, l.detail, l.state, l.backlog + p.parked AS events,
               least(l.oldest_pending, p.parked_at) AS oldest, NOT r.paused AND l.state <> 'paused' AS may_page,
               (SELECT '; last error: ' || last_error FROM lanes WHERE relay = r.name ORDER BY last_error_at DESC NULLS LAST LIMIT 1) AS error,
               CASE WHEN unroutable IS NOT NULL THEN outbox.unroutable_since(r.relay_id, r.lanes) END AS stalled_since
          FROM outbox.relay AS r LEFT JOIN lanes AS l ON (l.relay, l.lane) = (r.name, 0),
               LATERAL (SELECT count(*), min(parked_at), min(routing_key) FILTER (WHERE reason = 'unroutable'),
                               min(event_id::text) FILTER (WHERE r.options ? 'consumer' AND last_error LIKE '%(SQLSTATE 08006)')
                          FROM outbox.parked WHERE relay_id = r.relay_id AND state = 'parked') AS p (parked, parked_at, unroutable, ends_client)
    )
    SELECT * FROM of_lanes
     WHERE problem IS DISTINCT FROM 'no broker'
        OR name NOT IN (SELECT name FROM outbox.default_exchange_users WHERE waits AND outbox.default_exchange_user() <> 0)
    UNION ALL
    -- An unroutable event is reported immediately, because no retry helps until an operator acts. So is one whose tries
    -- end the consumer's client.
    SELECT 'relay', name, NULL,
           CASE WHEN may_page AND stalled_since IS NOT NULL AND greatest(stalled_since, resumed_at) < clock_timestamp() - max_delay THEN 'failing'
                WHEN coalesce(unroutable, ends_client) IS NOT NULL OR parked_at < clock_timestamp() - max_delay THEN 'degraded' ELSE 'ok' END,
           CASE WHEN may_page AND stalled_since IS NOT NULL THEN 'stalled' ELSE 'retrying' END, 'parked events', parked_at, oldest, events, true,
           concat(format('%s, the oldest since %s: see outbox.parked', parked, parked_at),
                  '; ' || outbox.unroutable_advice(
                              coalesce((SELECT option_value FROM pg_foreign_server, pg_options_to_table(srvoptions)
                                         WHERE srvname = options ->> 'server' AND option_name = 'protocol'), 'amqp'),
                              coalesce(options ->> 'exchange' <> '', NOT options ? 'task'), unroutable)
                  || CASE WHEN name = 'default' AND options = '{}' AND EXISTS (SELECT FROM outbox.relay WHERE name <> 'default')
                          THEN '. If you use only the other destinations, outbox.force_drop_relay(''default'') discards this one''s events'
                          ELSE '' END,
                  '; event ' || ends_client || ' keeps ending its client: repair the client, or call outbox.skip_event()', error)
      FROM relays
     WHERE parked > 0 AND (coalesce(unroutable, ends_client) IS NOT NULL OR name NOT IN (SELECT name FROM of_lanes WHERE problem = 'held'))
    UNION ALL
    SELECT 'relay', name, NULL, CASE WHEN stalled THEN 'failing' ELSE 'degraded' END, CASE WHEN stalled THEN 'stalled' ELSE 'working' END,
           'dead events', NULL, oldest, events, true,
           format('%s: see outbox.dead_letters%s', dead, error)
      FROM (SELECT *, may_page AND outbox.only_deaths(relay_id, lanes, max_delay) AS stalled FROM relays WHERE dead > 0) AS r
    UNION ALL
    SELECT 'relay', name, NULL, CASE WHEN may_page THEN 'failing' ELSE 'degraded' END, 'losing', 'events lost', lost_at, oldest, events, true,
           format('the log was above max_retained, last at %s: outbox.resume_destination() clears this report', date_trunc('second', lost_at))
      FROM relays WHERE lost_at IS NOT NULL
    UNION ALL
    SELECT 'relay', name, NULL, 'degraded', 'working', 'broker may lose events', NULL, oldest, events, true, risk
      FROM relays, LATERAL (SELECT outbox.broker_risk(relay_id, lane) FROM generate_series(0, lanes - 1) AS lane
                            UNION ALL
                            SELECT 'messages expire ' || string_agg(format('in queue "%s" after %s', queue, ttl), ', ' ORDER BY queue)
                              FROM outbox.declared_queues(relay_id, 'expiry') AS queue,
                                   LATERAL (SELECT CASE WHEN queue LIKE '%.dlq' THEN '7 days' ELSE 'an hour' END) AS old_default (ttl)
                            HAVING count(*) > 0
                            ORDER BY 1 DESC LIMIT 1) AS r (risk)
     WHERE risk <> '' AND may_page
    UNION ALL
    -- Nobody has chosen this exchange, so its consumers probably expect the events of only one database.
    SELECT 'relay', name, NULL, CASE WHEN waits AND may_page AND events > 0 THEN 'failing' ELSE 'degraded' END,
           CASE WHEN waits THEN 'stalled' ELSE 'working' END, 'exchange shared', NULL, oldest, events, true,
           format('database "%s" publishes to the exchange "outbox", %s', datname,
                  CASE WHEN waits THEN 'so this relay waits until outbox.alter_relay() gives it the option "exchange"'
                       ELSE 'and consumers get the events of both' END)
      FROM relays JOIN outbox.default_exchange_users USING (name) JOIN pg_database AS d ON d.oid = outbox.default_exchange_user()
     WHERE is_unnamed
    UNION ALL
    -- The lane has no detail until the broker has answered.
    SELECT 'relay', name, NULL, 'degraded', 'working', 'queue not watched', NULL, oldest, events, true, detail
      FROM relays
     WHERE state IN ('idle', 'relaying', 'throttled') AND detail IS NOT NULL
       AND name IN (SELECT relay FROM outbox.queue_stats() WHERE messages IS NULL);
END $$;
COMMENT ON FUNCTION outbox.relay_status IS 'Internal. The part of outbox.destination_status() that concerns relays.';

CREATE OR REPLACE FUNCTION outbox.inbox_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH inboxes AS MATERIALIZED (
        SELECT s.*, i.inbox_id, failing_since, age, oldest_parked < clock_timestamp() - max_delay AS has_late_events,
               state NOT IN ('idle', 'relaying', 'paused')
               AND (state NOT IN ('stopped', 'starting', 'holding', 'probing') OR age > '2 seconds') AS stopped,
               state <> 'paused' AND parked > 0
               AND outbox.is_stalled(failing_since, outage_since,
                                     EXISTS (SELECT FROM outbox.inbox_parked WHERE inbox_id = i.inbox_id AND state = 'parked' AND key_hash IS NOT NULL
                                              GROUP BY key_hash HAVING count(*) > 1 AND max(attempts) > 0
                                                 AND (max(parked_at) < succeeded_at AND s.state = 'holding') IS NOT TRUE)) AS stalled
          FROM outbox.inbox_stats() AS s JOIN outbox.inbox AS i ON i.name = s.inbox, outbox.lane_outcomes(i.inbox_id, 0),
               LATERAL (SELECT clock_timestamp() - greatest(s.since, i.created_at, pg_postmaster_start_time())) AS a (age)
         WHERE NOT pg_is_in_recovery()
    )
    SELECT 'inbox', inbox, NULL::smallint, p.severity, p.condition, p.problem, p.since, oldest_parked, parked, true, p.detail
      FROM inboxes AS s, LATERAL (VALUES
           ('stalled', 'inbox stalled', stopped OR stalled,
            CASE WHEN state = 'failing' OR stopped AND age > max_delay AND (state <> 'holding' OR failing_since IS NULL)
                      OR stalled AND failing_since < clock_timestamp() - max_delay
                 THEN 'failing' ELSE 'degraded' END,
            CASE WHEN stalled THEN failing_since ELSE since END,
            concat_ws('; ', CASE WHEN stopped THEN concat_ws(': ', state, detail) END, CASE WHEN stalled THEN 'last error: ' || last_error END)),
           ('late', 'inbox behind', state = 'relaying' AND age > max_delay AND NOT stalled, 'degraded', since,
            format('the queue has not been empty since %s', since)),
           ('paused', 'inbox paused', state = 'paused', 'degraded', since, detail),
           (CASE WHEN parked > 0 THEN 'retrying' ELSE 'working' END, 'inbox failures', dead > 0 OR parked > 0 AND NOT stalled,
            CASE WHEN dead > 0 AND state <> 'paused' AND outbox.only_deaths(inbox_id, 1, max_delay) THEN 'failing'
                 WHEN dead > 0 OR has_late_events THEN 'degraded' ELSE 'ok' END, oldest_parked,
            format('%s dead and %s parked events: see outbox.inbox_parked%s', dead, parked, '; last error: ' || last_error))
           ) AS p (condition, problem, present, severity, since, detail)
     WHERE p.present;
END $$;
COMMENT ON FUNCTION outbox.inbox_status IS 'Internal. The part of outbox.destination_status() that concerns inboxes.';

-- The rows name no error, because it is slow to look up the last errors of thousands of webhooks.
CREATE OR REPLACE FUNCTION outbox.webhook_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH webhooks AS MATERIALIZED (
        SELECT webhook_id, name, options, state, since, w.backlog, w.dead, w.dropped_at, deletes_nothing, held_at,
               outbox.is_critical(options) OR held_at IS NOT NULL AS critical, least(k.oldest, d.queued_at) AS oldest,
               least(k.oldest_untried, d.queued_at) AS oldest_untried,
               coalesce(least(s.failing_since, mostly_failing_since), '-infinity') AS failing_since,
               w.backlog > 0 AND state <> 'paused' AND outbox.is_stalled(NULL, mostly_failing_since, false)
               -- One event is enough evidence if the receiver has asked for a pause, is unavailable, or does not answer.
               OR state = 'disabled' OR state = 'failing' AND w.backlog > 0 AND outbox.is_stalled(
                   s.failing_since, CASE WHEN has_new_failure THEN s.outage_since END,
                   blocks_events OR s.not_before > s.failing_since AND s.outage_since IS NULL
                   OR was_sent AND (SELECT coalesce(status, 0) IN (0, 502, 503, 504) FROM outbox.webhook_attempt
                                     WHERE webhook_id = w.webhook_id AND s.outage_since IS NULL ORDER BY finished_at DESC LIMIT 1)) AS stalled
          FROM outbox.webhooks AS w
          LEFT JOIN outbox.webhook_state AS s USING (webhook_id)
          LEFT JOIN LATERAL (SELECT queued_at FROM outbox.webhook_deferred
                              WHERE webhook_id = w.webhook_id AND w.deferred > 0 ORDER BY page LIMIT 1) AS d ON true,
               -- One or two rows may never have reached the receiver.
               LATERAL (SELECT s.delete_routes @? '$.* ? (@ > 2)') AS r (deletes_nothing),
               LATERAL (SELECT min(oldest) AS oldest, min(oldest) FILTER (WHERE attempts = 0) AS oldest_untried,
                               bool_or(events > 1 AND failed_at >= s.failing_since) AS blocks_events, bool_or(was_sent) AS was_sent,
                               bool_or(attempts = 0 OR greatest(failed_at, newest) >= s.failing_since) AS has_new_failure
                          FROM (SELECT count(*), min(queued_at), max(queued_at), max(attempts), max(first_failed_at), bool_or(NOT awaits_transform)
                                  FROM outbox.webhook_delivery WHERE webhook_id = w.webhook_id AND NOT dead AND w.backlog > 0
                                 GROUP BY key_hash) AS keys (events, oldest, newest, attempts, failed_at, was_sent)) AS k
         WHERE state <> 'active' OR w.backlog > 0 OR w.dead > 0 OR w.dropped_at IS NOT NULL OR deletes_nothing
    )
    -- One tenant's endpoint must not page the operator, unless its option "critical" says so.
    SELECT 'webhook', name, NULL::smallint, CASE WHEN p.pages AND critical THEN 'failing' WHEN p.is_minor THEN 'ok' ELSE 'degraded' END,
           p.condition, p.problem, p.since, oldest, backlog, critical,
           CASE WHEN p.problem = 'webhook needs tenant'
                THEN format('call outbox.alter_webhook(%L, ...) with its "workspace_id" or "project_id", or with "critical": true if it '
                            'may see all tenants', name) END
      FROM webhooks AS w, (SELECT clock_timestamp() - max_delay) AS t (late_before)
     -- VALUES would set up its subqueries again for each webhook, which takes most of the time.
     CROSS JOIN LATERAL (
           SELECT 'stalled', 'webhook needs tenant', held_at, held_at IS NOT NULL, state <> 'paused', false
           UNION ALL
           SELECT CASE WHEN stalled THEN 'stalled' WHEN state = 'failing' THEN 'retrying' ELSE 'working' END, 'webhook failures', since,
                  state IN ('failing', 'disabled') OR stalled OR dead > 0, false, NOT stalled AND dead = 0 AND since >= late_before
           UNION ALL
           SELECT CASE WHEN state = 'paused' THEN 'paused' WHEN stalled THEN 'stalled' ELSE 'late' END, 'webhook behind', coalesce(since, oldest),
                  oldest < late_before AND held_at IS NULL AND NOT pg_is_in_recovery(),
                  state <> 'paused' AND (oldest_untried < late_before OR stalled AND failing_since < late_before), false
           UNION ALL
           SELECT 'losing', 'webhook events soon lost', oldest, webhook_id IN (SELECT * FROM outbox.webhooks_near_limit()), true, false
           UNION ALL
           SELECT 'working', 'webhook backlog high', NULL, backlog > outbox.half_max_backlog(options), false, false
           UNION ALL
           SELECT 'working', 'webhook deletes nothing', NULL, deletes_nothing, false, false
           UNION ALL
           SELECT 'paused', 'webhooks restored', NULL,
                  state = 'paused' AND webhook_id IN (SELECT id FROM outbox.destination_state WHERE kind = 'webhook' AND restored AND NOT paused),
                  false, false
           UNION ALL
           SELECT 'losing', 'webhook overflow', dropped_at, dropped_at IS NOT NULL, state <> 'paused', false
           ) AS p (condition, problem, since, present, pages, is_minor)
     WHERE p.present;
END $$;
COMMENT ON FUNCTION outbox.webhook_status IS 'Internal. The part of outbox.destination_status() that concerns webhooks.';

-- Pages from three quarters of keep_for on, even for a paused destination, and until the events are delivered.
CREATE OR REPLACE FUNCTION outbox.source_status() RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'pull', target::text, NULL::smallint, 'failing', 'losing', 'source soon deletes', since, NULL::timestamptz, NULL::bigint, true,
           format('events have been pending for %s, and the source %s', date_trunc('second', clock_timestamp() - since),
                  CASE WHEN is_expired THEN 'no longer keeps them' ELSE 'keeps them for ' || justify_hours(keep_for) END)
      FROM outbox.pull AS p, make_interval(secs => (options ->> 'keep_for')::integer) AS keep_for,
           LATERAL (SELECT min(stored_at), bool_or(is_expired) FROM outbox.pull_mark
                     WHERE pull_id = p.pull_id AND (is_expired OR stored_at < clock_timestamp() - keep_for * 0.75)
                       AND pull_order > (SELECT outbox.delivered_mark(p.pull_id, only_critical => true))) AS oldest (since, is_expired)
     WHERE since IS NOT NULL
    UNION ALL
    SELECT 'pull', target::text, NULL, CASE WHEN bool_or(is_failing) THEN 'failing' ELSE 'degraded' END,
           CASE WHEN bool_or(is_failing) THEN 'losing' ELSE 'working' END, 'source capture', NULL, NULL, NULL, true,
           string_agg(detail, '; ' ORDER BY NOT is_failing, detail)
      FROM outbox.pull JOIN outbox.pull_problem USING (pull_id) GROUP BY target
    UNION ALL
    SELECT 'pull', target::text, NULL, 'failing', 'losing', 'source went back', max(found_at), NULL, NULL, true,
           format('found at %s, and destinations may have events of changes that it has lost: outbox.resume_destination(''pull'', %L) '
                  'clears this report', date_trunc('second', max(found_at)), target)
      FROM outbox.pull JOIN outbox.source_rewind USING (pull_id) GROUP BY target
    UNION ALL
    SELECT 'pull', target::text, NULL, 'failing', 'losing', 'handlers missed events', gap_found_at, NULL, NULL, true,
           format('found at %s, because another server has run them: outbox.resume_destination(''pull'', %L) clears this report',
                  date_trunc('second', gap_found_at), target)
      FROM outbox.pull JOIN outbox.pull_source USING (pull_id) WHERE gap_found_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION outbox.source_status IS 'Internal. The part of outbox.pull_status() that concerns the SQL edition at a source.';

CREATE OR REPLACE FUNCTION outbox.pull_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'pull', s.source, NULL::smallint, CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.condition, p.problem,
           CASE p.condition WHEN 'stalled' THEN clock_timestamp() - s.lag WHEN 'paused' THEN s.since END, NULL::timestamptz, NULL::bigint, true, p.detail
      FROM outbox.pull_stats() AS s
     CROSS JOIN LATERAL (VALUES
           ('stalled', 'pull stalled', s.state IN ('backing off', 'failing', 'holding') OR s.state <> 'paused' AND s.lag > max_delay,
            s.state = 'failing' OR s.lag > max_delay,
            format('not caught up for %s: %s', date_trunc('second', s.lag), concat_ws(': ', s.state, s.detail))),
           ('working', 'pull incomplete', s.state IN ('idle', 'relaying') AND s.detail IS NOT NULL, false, s.detail),
           ('paused', 'pull paused', s.state = 'paused', false, s.detail),
           ('working', 'pull failures', s.dead > 0, false, format('%s invalid rows: see outbox.dead_letters', s.dead))
           ) AS p (condition, problem, present, failing, detail)
     WHERE p.present AND NOT pg_is_in_recovery()
    UNION ALL
    -- After a crash, the lease takes some seconds.
    SELECT 'pull', name, NULL, CASE WHEN age > max_delay THEN 'failing' ELSE 'degraded' END, 'stalled', 'awaiting source', NULL, NULL, NULL,
           true, 'nothing is delivered until the pull has the lease, because another server may have sent newer events'
      FROM outbox.awaited_sources JOIN outbox.destination_state AS d USING (name),
           LATERAL (SELECT clock_timestamp() - pg_postmaster_start_time()) AS a (age)
     WHERE d.kind = 'pull' AND NOT restored AND age > least(max_delay, '10 seconds') AND NOT pg_is_in_recovery()
    UNION ALL
    SELECT * FROM outbox.source_status() WHERE NOT pg_is_in_recovery();
END $$;
COMMENT ON FUNCTION outbox.pull_status IS 'Internal. The part of outbox.destination_status() that concerns adopted foreign tables.';

-- No retry helps, so this pages immediately, also for a tenant's webhook.
CREATE OR REPLACE FUNCTION outbox.role_status() RETURNS SETOF outbox.status
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT kind, name, NULL::smallint, CASE WHEN paused OR restored THEN 'degraded' ELSE 'failing' END, 'stalled', 'role needed',
           NULL::timestamptz, NULL::timestamptz, NULL::bigint, true,
           format('%s would run as a superuser, but role "%s" can replace it: call outbox.alter_%s(%L, %L)',
                  function, owner, kind, name, jsonb_build_object('role', owner))
      FROM outbox.roles_needed() JOIN outbox.destination_state USING (kind, name);
END $$;
COMMENT ON FUNCTION outbox.role_status IS 'Internal. The part of outbox.destination_status() that concerns the roles of handlers and transforms.';

-- However many tenants' endpoints are down, the operator's own trouble comes before them.
CREATE OR REPLACE FUNCTION outbox.destination_status(max_delay interval DEFAULT '5 minutes', of_kind text DEFAULT NULL)
    RETURNS SETOF outbox.status
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    -- A plan that was kept while these tables were small may take quadratic time once they have grown.
    IF (SELECT sum(pg_relation_size(name)) > 128 * 1024
          FROM unnest('{outbox.webhook, outbox.webhook_delivery, outbox.webhook_deferred, outbox.parked, outbox.inbox_parked}'::regclass[]) AS name) THEN
        SET LOCAL plan_cache_mode = force_custom_plan;
    END IF;
    RETURN QUERY
    SELECT * FROM (SELECT * FROM outbox.relay_status(max_delay) WHERE coalesce(of_kind = 'relay', true)
                   UNION ALL SELECT * FROM outbox.inbox_status(max_delay) WHERE coalesce(of_kind = 'inbox', true) AND EXISTS (TABLE outbox.inbox)
                   UNION ALL SELECT * FROM outbox.webhook_status(max_delay) WHERE coalesce(of_kind = 'webhook', true) AND EXISTS (TABLE outbox.webhook)
                   UNION ALL SELECT * FROM outbox.pull_status(max_delay) WHERE coalesce(of_kind = 'pull', true) AND EXISTS (TABLE outbox.pull)
                   UNION ALL SELECT * FROM outbox.role_status() WHERE coalesce(of_kind = kind, true)
                         AND EXISTS (SELECT FROM outbox.destination_state WHERE options ? 'role' AND coalesce(of_kind = kind, true))) AS s
     ORDER BY array_position('{failing, degraded, ok}', severity), is_critical AND condition NOT IN ('paused', 'working') DESC,
              array_position('{losing, stalled, late, retrying, paused, working}', condition), backlog DESC NULLS LAST,
              kind, name, lane, problem DESC;
END $$;
COMMENT ON FUNCTION outbox.destination_status IS
    'Internal. Returns what is wrong with each destination, worst first. Its first row is its status, and a healthy one has no row.';
