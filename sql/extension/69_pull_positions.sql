
-- Which pulled events each destination has got. src/pull/positions.hpp tells the source, and takes over what the source knows.

-- A server that has been away may have undelivered events whose successors another server has sent since.
CREATE OR REPLACE VIEW outbox.awaited_sources AS
    SELECT pull_id, target::text AS name FROM outbox.pull_source JOIN outbox.pull USING (pull_id)
     WHERE NOT is_settled AND options ? 'keep_for'
       AND (confirmed_start = pg_postmaster_start_time() AND confirmed_log = (SELECT log_id FROM outbox.installation)) IS NOT TRUE;
COMMENT ON VIEW outbox.awaited_sources IS 'Internal. While this has a row, no relay or webhook delivers.';

CREATE OR REPLACE FUNCTION outbox.names_at_source() RETURNS TABLE (destination_id bigint, name text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT relay_id, format('relay "%s"', name) FROM outbox.relay WHERE NOT options ? 'webhooks'
    UNION
    SELECT 1, 'relay "default"'
     WHERE NOT EXISTS (TABLE outbox.dropped_default) AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')
    UNION ALL
    SELECT webhook_id, format('webhook "%s"', name) FROM outbox.webhook
    UNION ALL
    SELECT 0, ''
$$;
COMMENT ON FUNCTION outbox.names_at_source IS 'Internal. How a source names each destination. 0 stands for all that it does not list.';

-- src/log/header_names.hpp describes the header. A replayed copy has it too, but was asked for.
CREATE OR REPLACE FUNCTION outbox.pull_order_of(headers jsonb, source text) RETURNS bigint LANGUAGE sql STABLE
RETURN CASE WHEN headers ->> 'outbox-pulled' ^@ (source || ':') AND NOT headers ? 'outbox-replay'
            THEN split_part(headers ->> 'outbox-pulled', ':', 2)::bigint END;
COMMENT ON FUNCTION outbox.pull_order_of IS 'Internal. The number that this source has given to an event. Null for any other event.';

-- A lane has yet to read the transactions that its snapshot does not see, and the IDs that follow in its open window. Like the
-- retention of the log, this takes no notice of filters. The relay "default" gets its row only after the first event.
CREATE OR REPLACE FUNCTION outbox.unread_events() RETURNS TABLE (destination_id bigint, id bigint, xid xid8)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    SELECT CASE WHEN is_for_webhooks THEN 0 ELSE r.relay_id END,
           min(least((SELECT min(lower(o)) FROM unnest(p.outstanding) AS o), (SELECT min(id) FROM outbox.event WHERE id > p.last_id),
                     (SELECT min(id) FROM outbox.carried_event),
                     (SELECT min(id) FROM outbox.parked WHERE is_for_webhooks AND relay_id = r.relay_id AND state = 'parked'))),
           min(least((SELECT xid FROM outbox.event WHERE xid >= pg_snapshot_xmax(s.read) ORDER BY xid LIMIT 1),
                     (SELECT min(x) FROM pg_snapshot_xip(s.read) AS x WHERE EXISTS (SELECT FROM outbox.event WHERE xid = x))))
      FROM (SELECT relay_id, lanes, options ? 'webhooks' FROM outbox.relay WHERE NOT (unused AND outbox.is_dormant(relay_id))
            UNION ALL
            SELECT 1, 1, false
             WHERE NOT EXISTS (TABLE outbox.dropped_default) AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')
           ) AS r (relay_id, lanes, is_for_webhooks)
     CROSS JOIN generate_series(0, r.lanes - 1) AS l (lane)
      LEFT JOIN LATERAL (SELECT * FROM outbox.progress WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
     CROSS JOIN LATERAL (SELECT coalesce(p.upper, p.done, '1:1:') AS read) AS s
     GROUP BY 1
    UNION ALL
    SELECT webhook_id, min(lowest_id), NULL FROM outbox.webhook_deferred GROUP BY webhook_id
$$;
COMMENT ON FUNCTION outbox.unread_events IS
    'Internal. The lowest id and xid that each relay and webhook has neither settled nor given a row. 0 stands for all webhooks.';

-- Dead letters do not count, because each keeps only its own row.
CREATE OR REPLACE FUNCTION outbox.delivered_mark(pull_id integer, only_critical boolean) RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    WITH ignored AS MATERIALIZED (
        SELECT webhook_id FROM outbox.webhook WHERE only_critical AND NOT outbox.is_critical(options)
    ), pending AS MATERIALIZED (
        SELECT least(min(id), (SELECT min(id) FROM outbox.parked WHERE state = 'parked'),
                     (SELECT min(coalesce(event_number, id)) FROM outbox.webhook_delivery
                       WHERE NOT dead AND webhook_id NOT IN (TABLE ignored))) AS id,
               min(xid) AS xid
          FROM outbox.unread_events() WHERE destination_id NOT IN (TABLE ignored)
    )
    SELECT coalesce(max(pull_order), 0) FROM outbox.pull_mark AS m, pending
     WHERE m.pull_id = $1 AND (last_id <= id) IS NOT FALSE AND (next_xid <= xid) IS NOT FALSE
$$;
COMMENT ON FUNCTION outbox.delivered_mark IS
    'Internal. The pull_order up to which no relay or webhook has a pending event of the pull. 0 if there is none.';

-- Marks are a second apart, so the first event that is missing gives a better floor, if it was pulled. A pull stores its events in
-- the order of their numbers, and at most 1,000 in a transaction.
CREATE OR REPLACE FUNCTION outbox.pull_floor(pull_id integer, source text, first_id bigint, first_xid xid8) RETURNS bigint
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    floor bigint := (SELECT coalesce(max(pull_order), 0) FROM outbox.pull_mark AS m WHERE m.pull_id = $1);
    pulled_xid xid8;
BEGIN
    IF first_id IS NOT NULL THEN
        floor := least(floor, greatest(0, (SELECT max(pull_order) FROM outbox.pull_mark AS m WHERE m.pull_id = $1 AND last_id <= first_id),
                                       (SELECT outbox.pull_order_of(headers, source) - 1 FROM outbox.event WHERE id = first_id LIMIT 1)));
    END IF;
    IF first_xid IS NOT NULL THEN
        SELECT xid INTO pulled_xid FROM (SELECT xid, headers FROM outbox.event WHERE xid >= first_xid ORDER BY xid LIMIT 1000) AS next
         WHERE outbox.pull_order_of(headers, source) IS NOT NULL LIMIT 1;
        floor := least(floor, greatest(0, (SELECT max(pull_order) FROM outbox.pull_mark AS m
                                            WHERE m.pull_id = $1 AND next_xid <= first_xid),
                                       (SELECT min(outbox.pull_order_of(headers, source)) - 1 FROM outbox.event WHERE xid = pulled_xid)));
    END IF;
    RETURN floor;
END
$$;
COMMENT ON FUNCTION outbox.pull_floor IS 'Internal. The pull_order up to which all events precede this id and xid, at most the last mark.';

-- An event of an ended pull may be one of this source. In a stored event, outbox-original-xid can be the only mark of a pull.
CREATE OR REPLACE FUNCTION outbox.may_be_kept(headers jsonb, other_sources text[]) RETURNS boolean LANGUAGE sql STABLE
RETURN (headers ?| '{outbox-pulled, outbox-original-xid}' AND NOT headers ? 'outbox-replay') IS TRUE
       AND (split_part(headers ->> 'outbox-pulled', ':', 1) = ANY (other_sources)) IS NOT TRUE;
COMMENT ON FUNCTION outbox.may_be_kept IS 'Internal. Whether an event with these headers may come from a source other than those.';

-- One snapshot must give both the floors and the exceptions. Otherwise a replacement could repeat an event after a later one of
-- its key. Each destination lists its oldest unfinished events, and its floor stays below the others.
--
-- A resent dead letter still counts as dead, because later events have overtaken it. One that blocks its key counts as pending.
-- Dead letters expire with their rows at the source. Pending events must not, or this server would give up their only copy if
-- it took over the positions again.
CREATE OR REPLACE FUNCTION outbox.pull_positions(pull_id integer, source text, most integer)
    RETURNS TABLE (destination text, floor bigint, event_id text, state text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
    WITH expired AS MATERIALIZED (
        SELECT coalesce(max(last_id), 0) AS id, coalesce(max(stored_at), '-infinity') AS at
          FROM outbox.pull_mark AS m WHERE m.pull_id = $1 AND stored_at < now() - (
               SELECT make_interval(secs => (options ->> 'keep_for')::integer) FROM outbox.pull AS p WHERE p.pull_id = $1)
    ), others (sources) AS MATERIALIZED (
        SELECT ARRAY(SELECT s.source FROM outbox.pull_source AS s WHERE s.pull_id <> $1)
    ), unfinished AS MATERIALIZED (
        SELECT *, row_number() OVER (PARTITION BY destination_id ORDER BY id) AS place FROM (
            SELECT r.relay_id::bigint, p.* FROM outbox.relay AS r, LATERAL (
                SELECT id, p.event_id, CASE WHEN blocking OR p.state = 'parked' AND NOT late THEN 'pending'
                                            WHEN reason = 'skipped' THEN 'skipped' ELSE 'dead' END
                  FROM outbox.parked AS p
                 WHERE relay_id = r.relay_id AND outbox.may_be_kept(headers, (TABLE others))
                   AND (p.state = 'parked' OR blocking OR id >= (SELECT id FROM expired))
                 ORDER BY id LIMIT most + 1) AS p
             WHERE NOT options ? 'webhooks'
            UNION ALL
            SELECT webhook_id, min(coalesce(event_number, id)), coalesce(d.event_id, message_id),
                   CASE WHEN NOT bool_and(dead OR late) THEN 'pending' WHEN bool_and(skipped) THEN 'skipped' ELSE 'dead' END
              FROM outbox.webhook_delivery AS d
             WHERE coalesce(job_id, 0) = 0 AND (NOT dead OR coalesce(event_number, id) >= (SELECT id FROM expired))
               AND (SELECT outbox.may_be_kept(e.headers, (TABLE others)) FROM outbox.event AS e
                     WHERE e.id = event_number LIMIT 1) IS NOT FALSE
             GROUP BY 1, 3
        ) AS u (destination_id, id, event_id, state)
    ), cut AS MATERIALIZED (
        SELECT coalesce((SELECT place FROM unfinished ORDER BY place OFFSET most LIMIT 1), most + 1) AS place
    ), bounds AS (
        SELECT destination_id, min(id) AS id, min(xid) AS xid
          FROM (SELECT * FROM outbox.unread_events()
                UNION ALL
                SELECT destination_id, id, NULL FROM unfinished JOIN cut USING (place)
                UNION ALL
                SELECT 0, NULL, NULL) AS b
         GROUP BY destination_id
    ), floors AS MATERIALIZED (
        SELECT destination_id, outbox.pull_floor($1, $2, id, xid) AS floor FROM bounds
    )
    SELECT name, least(floor, (SELECT floor FROM floors WHERE destination_id = 0 AND name ^@ 'webhook')), NULL, NULL
      FROM floors JOIN outbox.names_at_source() USING (destination_id)
    UNION ALL
    SELECT name, NULL, event_id::text, state
      FROM unfinished JOIN outbox.names_at_source() USING (destination_id) WHERE place < (TABLE cut)
    UNION ALL
    SELECT '', NULL, fields ->> 'event_id', CASE WHEN is_unread THEN 'unread' ELSE 'dead' END
      FROM outbox.pull_dead AS d, LATERAL (SELECT fields -> 'unread_xmin' IS NOT NULL) AS u (is_unread)
     WHERE d.pull_id NOT IN (SELECT p.pull_id FROM outbox.pull AS p WHERE p.pull_id <> $1)
       AND fields ->> 'event_id' ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' AND (is_unread OR failed_at >= (SELECT at FROM expired))
$$;
COMMENT ON FUNCTION outbox.pull_positions IS 'Internal. The floor of each destination, and at most so many events that they are owed.';

-- src/relay/store/inheritance.cpp decides the same.
CREATE OR REPLACE FUNCTION outbox.inherited_fate(source text, destination_id bigint, id bigint, event_id uuid, headers jsonb) RETURNS text
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN coalesce(
        (SELECT CASE i.destination_id WHEN 0 THEN 'pending' ELSE state END FROM outbox.inherited_position AS i
          WHERE i.source = $1 AND i.event_id = $4 AND i.destination_id IN ($2, 0) AND outbox.pull_order_of($5, $1) IS NOT NULL
          ORDER BY i.destination_id DESC LIMIT 1),
        (SELECT CASE WHEN $3 <= max(expired_id) THEN 'dead' ELSE 'delivered' END FROM outbox.inherited_position AS i
          WHERE i.source = $1 AND i.event_id IS NULL AND i.destination_id IN ($2, 0)
         HAVING outbox.pull_order_of($5, $1) <= (array_agg(floor ORDER BY i.destination_id DESC))[1]),
        'pending');
END
$$;
COMMENT ON FUNCTION outbox.inherited_fate IS
    'Internal. What another second server has made of this event for the destination: pending, delivered, dead or skipped.';

-- A lane passes over such events in the log by itself. These are the ones that it has already given a row. A dead letter that
-- the other server has resent or discarded goes too, because that server may have sent later events of its key.
CREATE OR REPLACE FUNCTION outbox.settle_inherited(source text, error text) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH fates AS MATERIALIZED (
        SELECT relay_id, id, outbox.inherited_fate($1, relay_id, id, event_id, headers) AS fate
          FROM outbox.parked JOIN outbox.relay USING (relay_id) WHERE NOT options ? 'webhooks'
    ), delivered AS (
        DELETE FROM outbox.parked AS p USING fates AS f WHERE (p.relay_id, p.id, fate) = (f.relay_id, f.id, 'delivered')
    )
    UPDATE outbox.parked AS p
       SET state = 'dead', reason = CASE fate WHEN 'skipped' THEN 'skipped' ELSE 'refused' END, next_attempt_at = NULL, blocking = false,
           since = clock_timestamp(), last_error = $2
      FROM fates AS f WHERE (p.relay_id, p.id) = (f.relay_id, f.id) AND fate IN ('dead', 'skipped') AND (state = 'parked' OR blocking);

    WITH fates AS MATERIALIZED (
        SELECT webhook_id, d.id, dead, message_id, outbox.inherited_fate($1, webhook_id, e.id, e.event_id, e.headers) AS fate
          FROM outbox.webhook_delivery AS d, LATERAL (
               SELECT * FROM outbox.event_to_keep(event_number)
               UNION ALL
               SELECT e.* FROM outbox.overflow_chunk_of(event_number), unnest(events) AS e WHERE e.id = event_number
               LIMIT 1) AS e
    ), delivered AS (
        DELETE FROM outbox.webhook_delivery AS d USING fates AS f WHERE (d.webhook_id, d.id, fate) = (f.webhook_id, f.id, 'delivered')
    )
    INSERT INTO outbox.webhook_change (webhook_id, retry, skip, reason)
    SELECT DISTINCT webhook_id, false, CASE WHEN fate <> 'delivered' THEN message_id END, $2
      FROM fates WHERE fate = 'delivered' OR fate <> 'pending' AND NOT dead;
$$;
COMMENT ON FUNCTION outbox.settle_inherited IS
    'Internal. Removes the rows that another second server has delivered, and makes dead letters of those that it has given up.';
