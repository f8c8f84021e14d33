
CREATE TABLE outbox.pull (
    pull_id    integer     PRIMARY KEY DEFAULT nextval('outbox.relay_id'),
    target     regclass    NOT NULL UNIQUE,
    options    jsonb       NOT NULL,
    log_id     uuid        NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE outbox.pull IS 'The foreign tables whose rows a worker moves into the log. Change them with outbox.adopt() and outbox.untrack().';
COMMENT ON COLUMN outbox.pull.log_id IS 'If it differs from outbox.installation, the pull was restored or copied, and is paused.';

CREATE TABLE outbox.pull_dead (
    id        uuid        PRIMARY KEY,
    pull_id   integer     NOT NULL,
    source    text        NOT NULL,
    fields    json        NOT NULL,
    error     text        NOT NULL,
    failed_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE outbox.pull_dead IS 'Pulled rows that make no valid event. Insert a corrected row at the source, and delete this one.';
COMMENT ON COLUMN outbox.pull_dead.fields IS 'The key of the row, and the values of its mapped columns as text.';

-- Both are dumped, and ignore rows from logical replication.
DO $$
DECLARE
    target regclass;
BEGIN
    FOREACH target IN ARRAY '{outbox.pull, outbox.pull_dead}'::regclass[] LOOP
        PERFORM pg_extension_config_dump(target, '');
        EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', target);
        EXECUTE format('CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON %s'
                       ' FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row(%L)', target, 'carried by dumps');
        EXECUTE format('ALTER TABLE %s ENABLE REPLICA TRIGGER skip_replicated_row', target);
    END LOOP;
END
$$;

-- It has no search_path of its own, because it passes the session's on to the triggers of a local table.
CREATE OR REPLACE FUNCTION outbox.adopt(target regclass, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_adopt_any';
COMMENT ON FUNCTION outbox.adopt IS
    'Turns the unprocessed and future rows of an outbox table into events. A foreign table is pulled by a worker. outbox.untrack() undoes it.';

CREATE OR REPLACE FUNCTION outbox.untrack(target regclass, if_exists boolean DEFAULT false) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_untrack_any';

CREATE FUNCTION outbox.pull_worker_stats(pull_id integer) RETURNS TABLE (
    state text, since timestamptz, detail text, pid integer, caught_up_at timestamptz,
    pulled bigint, duplicates bigint, errors bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_pull_worker_stats';
COMMENT ON FUNCTION outbox.pull_worker_stats IS 'The part of outbox.pull_stats() that is in shared memory.';

CREATE FUNCTION outbox.pull_stats() RETURNS TABLE (
    source text, state text, since timestamptz, detail text, pid integer, lag interval,
    pulled bigint, duplicates bigint, dead bigint, errors bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT p.target::text, CASE WHEN restored THEN 'paused' ELSE w.state END, w.since,
           CASE WHEN restored THEN 'restored or copied: call outbox.adopt() again' ELSE w.detail END, w.pid,
           clock_timestamp() - coalesce(w.caught_up_at, greatest(p.created_at, pg_postmaster_start_time())),
           w.pulled, w.duplicates, (SELECT count(*) FROM outbox.pull_dead AS d WHERE d.pull_id = p.pull_id),
           w.errors, w.last_error, w.last_error_at
      FROM outbox.pull AS p, outbox.pull_worker_stats(p.pull_id) AS w,
           LATERAL (SELECT p.log_id IS DISTINCT FROM (SELECT log_id FROM outbox.installation)) AS r (restored)
     ORDER BY 1
$$;
COMMENT ON FUNCTION outbox.pull_stats IS 'Returns the state, lag and counters of each adopted foreign table.';

REVOKE ALL ON FUNCTION outbox.pull_worker_stats, outbox.pull_stats FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.pull_stats TO pg_monitor;
