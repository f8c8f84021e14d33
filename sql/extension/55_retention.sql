
-- Retention and the archive. The keeper truncates a full slice as soon as nothing keeps it.

CREATE OR REPLACE FUNCTION outbox.log_size() RETURNS bigint
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    RETURN (SELECT sum(pg_total_relation_size(inhrelid)) FROM pg_inherits WHERE inhparent = 'outbox.event'::regclass);
COMMENT ON FUNCTION outbox.log_size IS 'Bytes of the log on disk, with indexes and TOAST.';

CREATE OR REPLACE FUNCTION outbox.free_disk_space(target regclass) RETURNS bigint
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_free_disk_space';
COMMENT ON FUNCTION outbox.free_disk_space IS
    'Internal. Returns the bytes that the server can still write to the file system of the table''s tablespace.';

CREATE OR REPLACE FUNCTION outbox.max_retained(options jsonb) RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    RETURN coalesce((options ->> 'max_retained')::bigint * 1024 * 1024,
                    nullif(pg_size_bytes(current_setting('outbox_relay.max_retained')), 0));
COMMENT ON FUNCTION outbox.max_retained IS
    'Internal. Returns the log size in bytes above which a relay with these options loses its oldest events. Null if there is '
    'no limit.';

CREATE OR REPLACE FUNCTION outbox.retention_size() RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    RETURN least(pg_size_bytes(current_setting('outbox_relay.retention_size')),
                 (SELECT min(outbox.max_retained(options)) FROM outbox.relay));
COMMENT ON FUNCTION outbox.retention_size IS
    'Internal. Returns the log size in bytes above which settled events are removed early. This is the setting, or the smallest '
    'max_retained if that is lower.';

-- A lane still has to settle what it has not read, and what its last record lists as outstanding. An index of the slice
-- answers each condition, and finds nothing immediately for a lane that has finished the slice.
CREATE OR REPLACE FUNCTION outbox.unsettled_in(slice smallint, OUT relay_id integer, OUT relay text) RETURNS SETOF record
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
    AS $$
    SELECT r.relay_id, r.name
      FROM outbox.relay AS r
     WHERE NOT (r.unused AND outbox.is_dormant(r.relay_id)) AND EXISTS (
           SELECT
             FROM generate_series(0, r.lanes - 1) AS l (lane)
             LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                                 WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
            CROSS JOIN LATERAL (SELECT coalesce(p.upper, p.done, '1:1:') AS read) AS s
            WHERE EXISTS (SELECT FROM outbox.event AS e
                           WHERE e.slice = $1 AND (xid >= pg_snapshot_xmax(s.read)
                                                   OR xid = ANY (ARRAY(SELECT pg_snapshot_xip(s.read)))))
               OR EXISTS (SELECT FROM outbox.event AS e
                           WHERE e.slice = $1 AND id > p.last_id AND NOT pg_visible_in_snapshot(xid, p.done))
               OR EXISTS (SELECT FROM unnest(p.outstanding) AS o, outbox.event AS e
                           WHERE e.slice = $1 AND id >= lower(o) AND id < upper(o)))
     ORDER BY r.relay_id
    $$;
COMMENT ON FUNCTION outbox.unsettled_in IS 'Internal. Returns the relays that have unsettled events in the slice.';

-- A slice gets a sixth of the retention, because two of the eight are extra: one is being written, and one waits for its
-- last events to expire. The time of an event is part of its id. Above max_retained a relay loses whole slices, so while a
-- relay with that option is behind, a slice ends at a sixth of that size, however long that takes.
CREATE OR REPLACE FUNCTION outbox.turn_due() RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT coalesce(e.size > share.size / 6
                    OR share.in_time AND to_timestamp(e.first / 1000000.0) + current_setting('outbox_relay.retention')::interval / 6
                                         < clock_timestamp(), false)
      FROM outbox.slice AS w
     CROSS JOIN LATERAL (SELECT min(id) AS first, pg_total_relation_size(format('outbox.event_%s', w.slice)::regclass) AS size
                           FROM outbox.event WHERE slice = w.slice) AS e
     CROSS JOIN (SELECT CASE WHEN count(*) = 0 THEN outbox.retention_size()
                             WHEN count(*) = count(limited) THEN max(limited)
                             ELSE pg_size_bytes(current_setting('outbox_relay.retention_size')) END AS size,
                        count(*) = 0 OR count(*) > count(limited) AS in_time
                   FROM outbox.slice AS latest
                  CROSS JOIN LATERAL outbox.unsettled_in(latest.slice) AS behind
                   JOIN outbox.relay AS r USING (relay_id)
                  CROSS JOIN LATERAL outbox.max_retained(r.options) AS limited
                  WHERE latest.until = (SELECT max(until) FROM outbox.slice)) AS share
     WHERE w.writing
    $$;
COMMENT ON FUNCTION outbox.turn_due IS
    'Internal. Whether the current slice has reached a sixth of the retention time or size, so that writing moves to the next '
    'free slice.';

CREATE OR REPLACE FUNCTION outbox.reasons_to_keep(slice smallint) RETURNS text[]
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT array_remove(ARRAY[
               CASE WHEN s.until + current_setting('outbox_relay.retention')::interval > clock_timestamp()
                     AND size <= outbox.retention_size()
                    THEN 'retention' END,
               CASE WHEN EXISTS (SELECT FROM outbox.archive)
                     AND NOT EXISTS (SELECT FROM outbox.archiving AS a WHERE a.slice = s.slice AND done_at IS NOT NULL)
                    THEN 'archive' END,
               (SELECT 'replay' FROM outbox.job AS j JOIN outbox.relay AS r USING (relay_id)
                 WHERE j.state = 'running' AND size <= coalesce(outbox.max_retained(r.options), size)
                   AND CASE WHEN j.target IS NULL THEN j.scan_after::bigint < (SELECT max(id) FROM outbox.event AS e WHERE e.slice = $1) END
                 LIMIT 1)
           ], NULL)
        || ARRAY(SELECT format('relay "%s"', u.relay)
                   FROM outbox.unsettled_in(s.slice) AS u
                   JOIN outbox.relay AS r USING (relay_id)
                  WHERE size <= coalesce(outbox.max_retained(r.options), size))
      FROM outbox.slice AS s, outbox.log_size() AS size
     WHERE s.slice = $1
    $$;
COMMENT ON FUNCTION outbox.reasons_to_keep IS 'Internal. The part of outbox.kept_by() that does not concern snapshots.';

CREATE OR REPLACE FUNCTION outbox.has_webhook_events(slice smallint) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.webhook_deferred WHERE lowest_id <= last_id AND highest_id >= first_id)
        OR EXISTS (SELECT FROM outbox.webhook_delivery WHERE event_number BETWEEN first_id AND last_id)
      FROM (SELECT min(id), max(id) FROM outbox.event AS e WHERE e.slice = $1) AS ids (first_id, last_id)
$$;
COMMENT ON FUNCTION outbox.has_webhook_events IS 'Internal. Whether a webhook may still need an event of the slice.';

-- TRUNCATE ignores snapshots, and pg_dump locks the log only when it comes to read it. So the keeper first releases a slice,
-- and truncates it only when every snapshot sees that release. It releases a slice as early as it can, even within the
-- retention, so that a long dump seldom delays a truncation.
CREATE OR REPLACE FUNCTION outbox.may_release(slice smallint) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT NOT EXISTS (SELECT FROM outbox.unsettled_in($1)) AND NOT outbox.has_webhook_events($1) OR outbox.reasons_to_keep($1) = '{}'
$$;
COMMENT ON FUNCTION outbox.may_release IS 'Internal. Whether a dump that begins now can do without this full slice.';

-- A relay that is newer than the release may have started in the past, and have needed the slice since. A relay that was to lose
-- the slice may have settled it after all, and that for webhooks has then put its events into their backlogs.
CREATE OR REPLACE FUNCTION outbox.is_released(slice smallint) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.slice_release AS s
                    WHERE s.slice = $1
                      AND relay_ids @> ARRAY(SELECT relay_id FROM outbox.relay WHERE NOT (unused AND outbox.is_dormant(relay_id)))
                      AND (unsettled = '{}' OR unsettled <@ ARRAY(SELECT relay_id FROM outbox.unsettled_in($1))))
$$;
COMMENT ON FUNCTION outbox.is_released IS 'Internal. Whether the slice was released, and by all of today''s relays.';

-- A dump begins by reading pg_extension, and keeps that lock. This tells it from a report or a consumer's open batch, whose
-- snapshots keep no slice. Its start is unknown without track_activities, and its xmin alone would be too cautious, because any
-- long writer holds back that of all new snapshots.
CREATE OR REPLACE FUNCTION outbox.kept_by(slice smallint) RETURNS text[]
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT coalesce(nullif(outbox.reasons_to_keep($1), '{}'), ARRAY(
           SELECT 'process ' || a.pid
             FROM outbox.slice_release AS s, pg_stat_activity AS a
            WHERE s.slice = $1 AND s.released_at IS NOT NULL AND (outbox.log_size() > outbox.max_retained('{}')) IS NOT TRUE
              AND a.datname = current_database() AND a.pid IN (SELECT pid FROM pg_locks WHERE relation = 'pg_extension'::regclass)
              AND coalesce(a.xact_start <= s.released_at, true) AND age(a.backend_xmin) >= age(s.xmin)
            ORDER BY a.pid))
    $$;
COMMENT ON FUNCTION outbox.kept_by IS
    'Internal. Returns the reasons why a full slice cannot be truncated. If there are none, the keeper releases it, and truncates '
    'it as soon as no transaction holds a lock on it.';

-- The view looks for sessions whose locks would delay a truncation only if nothing else keeps the slice.
CREATE OR REPLACE VIEW outbox.slices AS
    SELECT s.slice,
           CASE WHEN s.writing THEN 'writing' WHEN s.until IS NULL THEN 'free' ELSE 'full' END AS state,
           e.size,
           to_timestamp(e.first_id / 1000000.0) AS first_event,
           to_timestamp(e.last_id / 1000000.0) AS last_event,
           CASE WHEN s.until IS NOT NULL THEN k.kept_by || CASE WHEN k.kept_by <@ '{archive}' THEN ARRAY(
                SELECT DISTINCT coalesce('process ' || l.pid, 'a prepared transaction') FROM pg_locks AS l
                  LEFT JOIN pg_stat_activity AS a USING (pid)
                 WHERE l.relation IN (e.relation, 'outbox.relay'::regclass, 'outbox.archive'::regclass) AND l.granted
                   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
                   AND l.pid IS DISTINCT FROM pg_backend_pid() AND coalesce(a.backend_type, '') NOT LIKE 'outbox_relay %'
                   AND (l.mode = 'RowExclusiveLock' OR k.kept_by = '{}' AND l.relation = e.relation)) ELSE '{}' END END AS kept_by,
           CASE WHEN s.writing AND r.rate > 0 THEN clock_timestamp()
                + least(outbox.free_disk_space(e.relation) / r.rate, 100 * 365 * 86400.0) * interval '1 second' END
               AS disk_full_at
      FROM outbox.slice AS s
     CROSS JOIN LATERAL (SELECT c.oid AS relation, pg_total_relation_size(c.oid) AS size,
                                (SELECT min(id) FROM outbox.event WHERE slice = s.slice) AS first_id,
                                (SELECT max(id) FROM outbox.event WHERE slice = s.slice) AS last_id
                           FROM pg_class AS c
                          WHERE relnamespace = 'outbox'::regnamespace AND relname = format('event_%s', s.slice)) AS e
     CROSS JOIN LATERAL (SELECT CASE WHEN s.until IS NOT NULL THEN outbox.kept_by(s.slice) END AS kept_by) AS k
     CROSS JOIN (SELECT sum(size) / nullif(extract(epoch FROM clock_timestamp()) - min(first_id) / 1000000.0, 0) AS rate
                   FROM (SELECT pg_total_relation_size(format('outbox.event_%s', l.slice)::regclass) AS size,
                                (SELECT min(id) FROM outbox.event WHERE slice = l.slice) AS first_id
                           FROM outbox.slice AS l WHERE writing OR until IS NOT NULL
                          ORDER BY writing DESC, until DESC LIMIT 2) AS latest) AS r;
COMMENT ON VIEW outbox.slices IS
    'The slices of the log, with their size in bytes and their first and last events. kept_by says why a full slice is not '
    'truncated yet. disk_full_at extrapolates the growth of the latest two slices, assuming no truncation.';

-- A template copy has the original's log_id until its keeper has started.
CREATE OR REPLACE FUNCTION outbox.archive_is_paused() RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.archive AS a, outbox.installation AS here, pg_database AS d
                    WHERE datname = current_database() AND (a.log_id, d.oid) IS DISTINCT FROM (here.log_id, here.database_oid))
        OR EXISTS (SELECT FROM outbox.archive, outbox.paused_by_restore WHERE id = -1)
$$;
COMMENT ON FUNCTION outbox.archive_is_paused IS 'Internal. Whether the archive was restored or copied, and was not resumed.';

CREATE OR REPLACE FUNCTION outbox.archive_to(options jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_archive_to';
COMMENT ON FUNCTION outbox.archive_to IS
    'Sets where events are archived, at least once, before their slice is truncated. {"table": name} takes a regular, '
    'partitioned or foreign table. {"command": text} runs a shell command that reads one JSON object per line. Null disables '
    'archiving. Errors: invalid_parameter_value.';

CREATE OR REPLACE VIEW outbox.stat_archive AS
    SELECT a.slice,
           CASE WHEN a.done_at IS NULL AND a.retry_at IS NULL THEN w.pid END AS pid,
           CASE WHEN a.done_at IS NOT NULL THEN 'archived'
                WHEN a.retry_at IS NOT NULL THEN 'waiting to try again'
                ELSE 'archiving' END AS phase,
           a.total AS events_total,
           a.events AS events_done,
           a.started_at,
           a.done_at,
           a.failures,
           a.retry_at,
           a.error
      FROM outbox.archiving AS a
      LEFT JOIN pg_stat_activity AS w ON w.datname = current_database() AND w.backend_type = 'outbox_relay archiver';
COMMENT ON VIEW outbox.stat_archive IS
    'The progress of archiving each slice, with consecutive failures and the last error. pid is null while no worker is '
    'archiving it.';
