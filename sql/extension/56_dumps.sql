
-- How a dump carries the undelivered events. docs/internals/architecture.md has the reasons.

-- As in outbox.unsettled_in(), indexes find what each lane has not settled. An event that was skipped before its lane came
-- to it is in outbox.parked, which the dump has too.
CREATE OR REPLACE FUNCTION outbox.unsettled_ids(OUT id bigint, OUT relay_ids integer[]) RETURNS SETOF record
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    SELECT e.id, array_agg(r.relay_id)
      FROM outbox.relay AS r
     CROSS JOIN generate_series(0, r.lanes - 1) AS l (lane)
      LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                          WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
     CROSS JOIN LATERAL (SELECT coalesce(p.done, '1:1:') AS done) AS s
     CROSS JOIN LATERAL (SELECT id, entity_type, entity_id, ordering_key FROM outbox.event
                          WHERE (xid >= pg_snapshot_xmax(s.done) OR xid = ANY (ARRAY(SELECT pg_snapshot_xip(s.done))))
                            AND (id <= p.last_id AND pg_visible_in_snapshot(xid, p.upper)) IS NOT TRUE
                         UNION
                         SELECT id, entity_type, entity_id, ordering_key FROM unnest(p.outstanding) AS o, outbox.event
                          WHERE id >= lower(o) AND id < upper(o)) AS e
     WHERE NOT (r.unused AND outbox.is_dormant(r.relay_id)) AND e.id IS DISTINCT FROM p.ahead_id
       AND (r.lanes = 1 OR l.lane = outbox.lane_of_key(r.lanes, e.id, e.entity_type, e.entity_id, e.ordering_key))
       AND NOT EXISTS (SELECT FROM outbox.parked WHERE relay_id = r.relay_id AND id = e.id)
     GROUP BY e.id
$$;
COMMENT ON FUNCTION outbox.unsettled_ids IS
    'Internal. Returns each event of the log that some relays have not settled, and those relays.';

-- The keeper cannot see the snapshots of a standby, and overrides those of its own server above max_retained. The snapshot
-- then has the slice's former file in pg_class. So it has after VACUUM FULL, but that keeps the rows.
CREATE OR REPLACE FUNCTION outbox.require_whole_log() RETURNS void
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lost CONSTANT smallint := (
        SELECT min(s.slice) FROM outbox.slice AS s JOIN pg_class AS c ON c.oid = format('outbox.event_%s', s.slice)::regclass
         WHERE (s.writing OR s.until IS NOT NULL) AND c.relfilenode <> pg_relation_filenode(c.oid)
           AND NOT EXISTS (SELECT FROM outbox.event AS e WHERE e.slice = s.slice)
           AND NOT EXISTS (SELECT FROM outbox.slice_release AS r WHERE r.slice = s.slice AND released_at IS NOT NULL AND outbox.is_released(r.slice)));
BEGIN
    IF lost IS NOT NULL THEN
        RAISE serialization_failure USING MESSAGE = format('slice %s of the event log was truncated during the dump', lost),
              DETAIL = 'The dump would lack events that were undelivered when it began.',
              HINT = CASE WHEN pg_is_in_recovery() THEN 'Dump the primary, or call pg_wal_replay_pause() on this standby for the dump.'
                          ELSE 'Repeat the dump. If the log exceeds outbox_relay.max_retained, raise that first.' END;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.require_whole_log IS
    'Internal. Raises serialization_failure if a slice that the caller''s snapshot needs has been truncated.';

-- This cannot be a view, because pg_dump refuses to read views.
--
-- A dump can go on for hours, and its locks on the log would block every truncation. Rolling the block back releases them, and
-- keeps the returned rows. Those must not point into the log's TOAST tables then, so each is first formed as one value.
CREATE OR REPLACE FUNCTION outbox.events_to_carry() RETURNS SETOF outbox.carried_event
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT (carried).*
      FROM outbox.unsettled_ids() AS u,
           LATERAL (SELECT ROW(id, u.relay_ids, event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id,
                               project_id, initiator_id, initiator_type, schema_version,
                               jsonb_build_object('outbox-original-xid', xid::text::bigint) || coalesce(headers, '{}'),
                               created_at)::outbox.carried_event
                      FROM outbox.event AS e WHERE e.id = u.id OFFSET 0) AS whole (carried);
    PERFORM outbox.require_whole_log();
    RAISE SQLSTATE 'OB000';
EXCEPTION WHEN SQLSTATE 'OB000' THEN
    RETURN;
END
$$;
COMMENT ON FUNCTION outbox.events_to_carry IS
    'Internal. Returns the undelivered events of the log, which pg_dump writes as rows of outbox.carried_event.';

-- It releases its locks in the same way.
CREATE OR REPLACE FUNCTION outbox.overflow_to_carry() RETURNS SETOF outbox.webhook_overflow
    LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY SELECT * FROM outbox.overflow_of(0, 9223372036854775806);
    PERFORM outbox.require_whole_log();
    RAISE SQLSTATE 'OB000';
EXCEPTION WHEN SQLSTATE 'OB000' THEN
    RETURN;
END
$$;
COMMENT ON FUNCTION outbox.overflow_to_carry IS
    'Internal. Returns the events that the backlogs of webhooks have in the log, which pg_dump writes as rows of outbox.webhook_overflow.';

CREATE OR REPLACE FUNCTION outbox.append_carried(event outbox.carried_event) RETURNS bigint
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_append_carried';
COMMENT ON FUNCTION outbox.append_carried IS 'Internal. Writes the event to the log, with its own id and the xid 2. Returns that id.';

-- The snapshot 3:3: sees only the carried events, so they are the lane's open window, and come before all others. The lane
-- has read that window up to the last event that it had settled, and what it lacks before that is outstanding.
CREATE OR REPLACE FUNCTION outbox.record_carried_position(relay outbox.relay, lane integer) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH own AS (
        SELECT id, event_type, relay.relay_id <> ALL (relay_ids) AS is_settled FROM outbox.carried_event
         WHERE lane = outbox.lane_of_key(relay.lanes, id, entity_type, entity_id, ordering_key)
    ), tallied AS (     -- for outbox.verify(), which counts parked events by themselves
        INSERT INTO outbox.tally (slice, relay_id, lane, minute, event_type, events)
        SELECT slice, relay.relay_id, lane, to_timestamp(id / 60000000 * 60), event_type, count(*) FROM own, outbox.slice
         WHERE writing AND is_settled AND NOT EXISTS (SELECT FROM outbox.parked WHERE relay_id = relay.relay_id AND id = own.id)
         GROUP BY 1, 4, 5
    ), read AS (
        SELECT coalesce(max(id), 0) AS last_id FROM own WHERE is_settled
    ), gaps AS (
        SELECT int8range(min(id), max(id), '[]') AS ids
          FROM (SELECT *, count(*) FILTER (WHERE is_settled) OVER (ORDER BY id) AS gap FROM own, read WHERE id < last_id) AS numbered
         WHERE NOT is_settled GROUP BY gap)
    INSERT INTO outbox.progress (slice, relay_id, lane, seq, done, upper, last_id, outstanding, highest_id, timeline)
    SELECT slice, relay.relay_id, lane, 0, '1:1:', '3:3:', last_id, (SELECT coalesce(range_agg(ids), '{}') FROM gaps), last_id,
           ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::integer
      FROM read, outbox.slice WHERE writing
$$;
COMMENT ON FUNCTION outbox.record_carried_position IS 'Internal. Records which of the carried events a restored lane has settled.';

-- Only a user's call tells that the restore has ended. The first one serves all restored relays, which are those without a
-- position. From then on their events wait in the log, under the usual retention.
CREATE OR REPLACE FUNCTION outbox.unpack_carried_events() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    IF EXISTS (SELECT FROM outbox.carried_event) THEN
        LOCK outbox.carried_event IN EXCLUSIVE MODE;        -- against a concurrent resume
        DELETE FROM outbox.carried_event WHERE NOT relay_ids && ARRAY(SELECT relay_id FROM outbox.relay);
        PERFORM outbox.record_carried_position(r, lane) FROM outbox.relay AS r, generate_series(0, r.lanes - 1) AS lane
          WHERE NOT EXISTS (SELECT FROM outbox.progress WHERE relay_id = r.relay_id) AND EXISTS (SELECT FROM outbox.carried_event);
        PERFORM count(outbox.append_carried(c)) FROM (SELECT * FROM outbox.carried_event ORDER BY id) AS c;
        DELETE FROM outbox.carried_event;
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox.unpack_carried_events IS
    'Internal. Trigger function of outbox.relay and outbox.pull. Moves the rows of outbox.carried_event into the log.';
