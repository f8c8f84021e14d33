-- Moves the shards of Citus's plan one at a time, and keeps each row's events in order. Install it on the coordinator.
-- The new node's destinations are paused until the old node has delivered its events. See docs/how-to/citus.md.

CREATE FUNCTION run_on(host text, port int, command text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    answer record;
BEGIN
    SELECT * INTO answer FROM master_run_on_worker(ARRAY[host], ARRAY[port], ARRAY[command], false);
    IF NOT answer.success THEN
        RAISE 'on %:%: %', host, port, answer.result;
    END IF;
    RETURN answer.result;
END $$;

CREATE PROCEDURE rebalance_in_order(drain_only boolean DEFAULT false, patience interval DEFAULT '1 minute') LANGUAGE plpgsql AS $$
DECLARE
    move record;
    paused jsonb;
    d record;
BEGIN
    -- Citus moves no shard while a new node lacks a reference table.
    PERFORM replicate_reference_tables();
    COMMIT;
    FOR move IN SELECT DISTINCT ON (colocationid, shardminvalue) plan.*
                  FROM get_rebalance_table_shards_plan(drain_only => drain_only) AS plan
                  JOIN pg_dist_shard USING (shardid) JOIN pg_dist_partition USING (logicalrelid) LOOP
        paused := run_on(move.targetname, move.targetport, $q$
            SELECT coalesce(jsonb_agg(d), '[]')
              FROM (SELECT kind, name, outbox.pause_destination(kind, name, 'shard move') FROM outbox.destinations
                     WHERE kind IN ('relay', 'webhook') AND name <> 'outbox.webhooks' AND state NOT IN ('paused', 'disabled')) AS d $q$);
        PERFORM pg_sleep(1);    -- for the pause to take effect
        PERFORM citus_move_shard_placement(move.shardid, move.sourcename, move.sourceport, move.targetname, move.targetport);
        COMMIT;
        FOR d IN SELECT * FROM jsonb_to_recordset(paused) AS (kind text, name text) LOOP
            BEGIN
                IF run_on(move.sourcename, move.sourceport, format($q$
                        SELECT count(*) FROM outbox.destinations
                         WHERE (kind, name) = (%L, %L) AND backlog > 0 AND state IN ('paused', 'failing', 'disabled') $q$,
                        d.kind, d.name)) <> '0' THEN
                    RAISE 'it is not delivering on %:%', move.sourcename, move.sourceport;
                END IF;
                PERFORM run_on(move.sourcename, move.sourceport, format('CALL outbox.drain_destination(%L, %L, %L)', d.kind, d.name, patience));
                IF run_on(move.sourcename, move.sourceport,
                          format('SELECT count(*) FROM outbox.retries WHERE (kind, name) = (''relay'', %L)', d.name)) <> '0' THEN
                    RAISE 'it has events to retry on %:%', move.sourcename, move.sourceport;
                END IF;
                PERFORM run_on(move.targetname, move.targetport, format('SELECT outbox.resume_destination(%L, %L)', d.kind, d.name));
            EXCEPTION WHEN raise_exception THEN
                RAISE WARNING '% "%" stays paused on %:%: %', d.kind, d.name, move.targetname, move.targetport, SQLERRM;
            END;
        END LOOP;
    END LOOP;
END $$;
