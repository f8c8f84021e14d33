
ALTER TABLE outbox.installation ADD restored boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox.installation.restored IS 'The database was restored from a dump, and has had no subscription or configuration since.';

ALTER TABLE outbox.relay ADD unused boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox.relay.unused IS 'This is the automatic relay "default", and it was never altered or given a URL.';

-- A relay that needs outbox_relay.amqp_url does not count as another destination, because it cannot deliver either.
CREATE FUNCTION outbox.is_dormant(relay_id integer) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.relay AS r WHERE r.relay_id = $1 AND unused AND options = '{}' AND NOT paused)
       AND EXISTS (SELECT FROM outbox.relay WHERE options ?| '{handler, webhooks, server}')
$$;
COMMENT ON FUNCTION outbox.is_dormant IS 'Whether the relay is an unused "default" beside another destination. It then has no worker and holds no events in the log.';
REVOKE ALL ON FUNCTION outbox.is_dormant FROM PUBLIC;

-- A lane has yet to settle what it has not read, and what its last record names as outstanding. Each condition is
-- answered by an index of the slice; those of lanes that are done with it find nothing at once.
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
