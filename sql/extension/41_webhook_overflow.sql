
-- The events of the webhooks' backlogs. A backlog has only their IDs. Before the keeper truncates a slice, it copies the events
-- that a webhook still needs to outbox.webhook_overflow. A dead endpoint thus costs only its own events, and holds no slice.

-- This and the next are no views, because pg_dump forbids reading those.
CREATE OR REPLACE FUNCTION outbox.webhook_needs(first_id bigint, last_id bigint) RETURNS TABLE (webhook_id bigint, id bigint)
    LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT webhook_id, id FROM outbox.webhook_deferred, unnest(ids) AS id WHERE lowest_id <= $2 AND highest_id >= $1 AND id BETWEEN $1 AND $2
    UNION ALL
    SELECT webhook_id, event_number FROM outbox.webhook_delivery WHERE event_number BETWEEN $1 AND $2;
END;
COMMENT ON FUNCTION outbox.webhook_needs IS 'Internal. Returns the events in this range of ids that each webhook has pending or dead.';

-- An event that was skipped in the relay for webhooks is only parked when it is resent.
CREATE OR REPLACE FUNCTION outbox.event_to_keep(id bigint) RETURNS SETOF outbox.kept_event
    LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT id, xid, event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id, project_id,
           initiator_id, initiator_type, schema_version, headers, created_at
      FROM outbox.event WHERE id = $1
    UNION ALL
    SELECT id, xid, event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id, project_id,
           initiator_id, initiator_type, schema_version, headers, created_at
      FROM outbox.parked WHERE id = $1
     LIMIT 1;
END;
COMMENT ON FUNCTION outbox.event_to_keep IS 'Internal. Returns an event of the log, or its parked copy, as outbox.webhook_overflow stores it.';

CREATE OR REPLACE VIEW outbox.overflow AS
    SELECT e.* FROM outbox.webhook_overflow, unnest(events) AS e;
COMMENT ON VIEW outbox.overflow IS 'The events that webhooks still need, and that the log may no longer have.';

-- A chunk has about 64 kB, and only events that the same webhooks need. So it is freed as a whole when they have passed it.
CREATE OR REPLACE FUNCTION outbox.overflow_of(first_id bigint, last_id bigint) RETURNS SETOF outbox.webhook_overflow
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
    WITH missing AS (
        SELECT id, array_agg(DISTINCT webhook_id) FILTER (WHERE webhook_id IS NOT NULL) AS webhook_ids
          FROM (SELECT id, webhook_id FROM outbox.webhook_needs($1, $2)
                UNION ALL
                SELECT unnest(ids), NULL FROM outbox.webhook_overflow WHERE int8range(lowest_id, highest_id, '[]') && int8range($1, $2, '[]')) AS n
         GROUP BY id HAVING every(webhook_id IS NOT NULL)
    ), found AS (
        SELECT m.id, webhook_ids, event,
               sum(greatest(octet_length(event.payload::text), 1024)) OVER (PARTITION BY webhook_ids ORDER BY m.id)::bigint / 65536 AS chunk
          FROM (SELECT * FROM missing ORDER BY webhook_ids, id) AS m, outbox.event_to_keep(m.id) AS event
    )
    SELECT min(id), max(id), now(), webhook_ids, array_agg(id ORDER BY id), array_agg(event ORDER BY id) FROM found GROUP BY webhook_ids, chunk
$$;
COMMENT ON FUNCTION outbox.overflow_of IS
    'Internal. Returns the rows that outbox.webhook_overflow lacks, for the events in this range of ids that webhooks need.';

CREATE OR REPLACE FUNCTION outbox.overflow_chunk_of(id bigint) RETURNS SETOF outbox.webhook_overflow
    LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT * FROM outbox.webhook_overflow WHERE int8range(lowest_id, highest_id, '[]') @> $1 AND $1 = ANY (ids) LIMIT 1;
END;
COMMENT ON FUNCTION outbox.overflow_chunk_of IS 'Internal. Returns the row of outbox.webhook_overflow that has this event, if any.';

CREATE OR REPLACE FUNCTION outbox.events_for_webhooks(first_id bigint) RETURNS SETOF outbox.kept_event
    LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT id, xid, event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id, project_id,
           initiator_id, initiator_type, schema_version, headers, created_at
      FROM outbox.event WHERE id >= $1
    UNION ALL
    SELECT e.* FROM outbox.webhook_overflow, unnest(events) AS e WHERE highest_id >= $1 AND e.id >= $1;
END;
COMMENT ON FUNCTION outbox.events_for_webhooks IS
    'Internal. Returns the events from this id on, of the log and of outbox.webhook_overflow. Some can be in both.';

-- The UUID of a replayed copy does not lead to its id, and neither does one that was not recorded. Those are worth a scan.
CREATE OR REPLACE FUNCTION outbox.number_in_backlog(webhook_id bigint, event_id uuid) RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT coalesce(
        (SELECT number FROM outbox.event_number($2) AS number, outbox.webhook_deferred AS d
          WHERE d.webhook_id = $1 AND number BETWEEN lowest_id AND highest_id AND number = ANY (ids) LIMIT 1),
        (SELECT min(id) FROM outbox.events_for_webhooks((SELECT min(lowest_id) FROM outbox.webhook_deferred AS d WHERE d.webhook_id = $1)) AS e
          WHERE coalesce(headers ->> 'outbox-message-id', e.event_id::text) = $2::text
            AND EXISTS (SELECT FROM outbox.webhook_deferred AS d WHERE d.webhook_id = $1 AND id BETWEEN lowest_id AND highest_id AND id = ANY (ids))))
$$;
COMMENT ON FUNCTION outbox.number_in_backlog IS 'Internal. Returns the id with which outbox.webhook_deferred has this event for the webhook, or null.';

CREATE OR REPLACE FUNCTION outbox.remove_deferred(webhook_id bigint, ids bigint[], state text) RETURNS bigint
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off SET enable_nestloop = off AS $$
    WITH pages AS MATERIALIZED (
        SELECT page, array_agg(id ORDER BY place) FILTER (WHERE gone IS NULL) AS kept, min(id) FILTER (WHERE gone IS NULL) AS lowest_kept
          FROM (SELECT page, unnest(d.ids) AS id, generate_subscripts(d.ids, 1) AS place FROM outbox.webhook_deferred AS d WHERE d.webhook_id = $1) AS listed
          LEFT JOIN unnest($2) AS gone ON gone = id
         GROUP BY page HAVING count(gone) > 0
    ), emptied AS (
        DELETE FROM outbox.webhook_deferred AS d USING pages WHERE d.webhook_id = $1 AND d.page = pages.page AND kept IS NULL
    )
    UPDATE outbox.webhook_deferred AS d SET ids = kept, lowest_id = lowest_kept
      FROM pages WHERE d.webhook_id = $1 AND d.page = pages.page AND kept IS NOT NULL;
    UPDATE outbox.webhook_state AS s SET deferred = greatest(deferred - cardinality($2), 0) WHERE s.webhook_id = $1;
    SELECT outbox.record_undelivered($1, $3, $2);
$$;
COMMENT ON FUNCTION outbox.remove_deferred IS
    'Internal. For the worker: removes these distinct IDs from the backlog of a webhook, records them for traces, and returns their number.';

CREATE OR REPLACE FUNCTION outbox.drop_deliveries(webhook_id bigint, last_id bigint, OUT events bigint, OUT pending uuid[])
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
BEGIN
    WITH gone AS (DELETE FROM outbox.webhook_delivery AS d WHERE d.webhook_id + 0 = $1 AND event_number <= $2 RETURNING event_number, message_id, dead)
    SELECT outbox.record_undelivered($1, 'dropped', array_agg(DISTINCT event_number)), array_agg(message_id) FILTER (WHERE NOT dead)
      INTO events, pending FROM gone;
    events := events + outbox.remove_deferred($1, ARRAY(SELECT DISTINCT id FROM outbox.webhook_needs(0, $2) AS n WHERE n.webhook_id = $1), 'dropped');
    UPDATE outbox.webhook_state AS s SET dropped = dropped + events, dropped_at = now() WHERE s.webhook_id = $1 AND events > 0;
END
$$;
COMMENT ON FUNCTION outbox.drop_deliveries IS
    'Internal. For the worker: drops the pending and dead events of a webhook up to this id. Returns their number, and the message '
    'IDs of the pending rows.';

-- A webhook needs what its rows name, and at most the IDs from the lowest in its list on. A chunk is split as soon as its events
-- differ in who needs them. So one dead letter neither keeps the data of its neighbors, nor counts with their size.
CREATE OR REPLACE FUNCTION outbox.sweep_overflow() RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH lists (floors) AS MATERIALIZED (
        SELECT jsonb_object_agg(webhook_id, floor) FROM (SELECT webhook_id, min(lowest_id) AS floor FROM outbox.webhook_deferred GROUP BY 1) AS f
    ), parts AS MATERIALIZED (
        SELECT o.highest_id, part.*, part.ids IS NOT DISTINCT FROM o.ids AS is_whole
          FROM (SELECT * FROM outbox.webhook_overflow, lists
                 WHERE EXISTS (SELECT FROM unnest(webhook_ids) AS member WHERE ((floors -> member::text)::bigint <= lowest_id) IS NOT TRUE)
                OFFSET 0) AS o
          LEFT JOIN LATERAL (
               SELECT webhook_ids, array_agg(id ORDER BY id) AS ids
                 FROM (SELECT id, array_agg(DISTINCT webhook_id) AS webhook_ids
                         FROM (SELECT webhook_id, id FROM unnest(o.webhook_ids) AS webhook_id, unnest(o.ids) AS id
                                WHERE id >= (floors -> webhook_id::text)::bigint
                               UNION ALL
                               SELECT webhook_id, event_number FROM outbox.webhook_delivery WHERE event_number = ANY (o.ids)) AS needs
                        GROUP BY id) AS events
                GROUP BY webhook_ids) AS part ON true
         WHERE (part.webhook_ids, part.ids) IS DISTINCT FROM (o.webhook_ids, o.ids)
    ), passed AS (
        UPDATE outbox.webhook_overflow AS o SET webhook_ids = parts.webhook_ids FROM parts WHERE o.highest_id = parts.highest_id AND is_whole
    ), split AS (
        DELETE FROM outbox.webhook_overflow WHERE highest_id = ANY (ARRAY(SELECT highest_id FROM parts WHERE NOT is_whole))
        RETURNING highest_id, stored_at, events
    )
    INSERT INTO outbox.webhook_overflow
    SELECT ids[1], ids[cardinality(ids)], stored_at, webhook_ids, ids, ARRAY(SELECT e FROM unnest(events) AS e WHERE e.id = ANY (ids))
      FROM split JOIN parts USING (highest_id) WHERE ids IS NOT NULL
$$;
COMMENT ON FUNCTION outbox.sweep_overflow IS 'Internal. Removes the events from outbox.webhook_overflow that no webhook needs any more.';

CREATE OR REPLACE VIEW outbox.overflow_held AS
    SELECT webhook_id, highest_id, cardinality(ids) AS events, pg_column_size(events) AS size
      FROM outbox.webhook_overflow, unnest(webhook_ids) AS webhook_id;
COMMENT ON VIEW outbox.overflow_held IS 'Internal. The chunks of outbox.webhook_overflow that each webhook needs, with their compressed size.';

CREATE OR REPLACE FUNCTION outbox.largest_overflow() RETURNS text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT format('webhook "%s" holds the most outside the log, %s', name, pg_size_pretty(sum(size)))
      FROM outbox.overflow_held JOIN outbox.webhook USING (webhook_id) GROUP BY name ORDER BY sum(size) DESC, name LIMIT 1
$$;
COMMENT ON FUNCTION outbox.largest_overflow IS 'Internal. Names the webhook that needs the most of outbox.webhook_overflow, for outbox.health().';

-- The webhooks without a limit of their own share the server's. They are cut down to one size, at which the rest fits, so the
-- one that holds the most loses first. A chunk that several need is freed only when the last of them loses it.
CREATE OR REPLACE FUNCTION outbox.overflow_above(share numeric) RETURNS TABLE (webhook_id bigint, last_id bigint)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH chunks AS MATERIALIZED (
        SELECT webhook_id, highest_id, size, sum(size) OVER (PARTITION BY webhook_id ORDER BY highest_id DESC) AS held,
               CASE WHEN options ? 'max_retained' THEN outbox.max_retained(options) END AS own_limit
          FROM outbox.overflow_held JOIN outbox.webhook USING (webhook_id) WHERE outbox.max_retained(options) IS NOT NULL
    ), shared AS (
        SELECT min(held) AS held, sum(min(size)) OVER (ORDER BY min(held)) AS total FROM chunks WHERE own_limit IS NULL GROUP BY highest_id
    )
    SELECT webhook_id, max(highest_id) FROM chunks
     WHERE held > coalesce(own_limit * $1, (SELECT min(held) - 1 FROM shared WHERE total > outbox.max_retained('{}') * $1))
     GROUP BY webhook_id
$$;
COMMENT ON FUNCTION outbox.overflow_above IS
    'Internal. Returns the webhooks that hold more than this share of max_retained, and the id up to which they would lose events.';

-- The overflow grows by a slice at a time, so what still waits in the log counts too. Until a webhook has events there, they are
-- taken to need 200 bytes each.
CREATE OR REPLACE FUNCTION outbox.webhooks_near_limit() RETURNS TABLE (webhook_id bigint)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT webhook_id FROM outbox.overflow_above(0.7)
    UNION
    SELECT webhook_id FROM outbox.webhook JOIN outbox.webhook_state USING (webhook_id)
      LEFT JOIN (SELECT webhook_id, sum(size) / sum(events) FROM outbox.overflow_held GROUP BY 1) AS held (webhook_id, per_event) USING (webhook_id)
     WHERE (backlog + deferred) * coalesce(per_event, 200) > 0.7 * outbox.max_retained(options)
$$;
COMMENT ON FUNCTION outbox.webhooks_near_limit IS 'Internal. Returns the webhooks whose backlog will soon lose events to max_retained.';
