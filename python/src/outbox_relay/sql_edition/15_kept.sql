-- Kept events: those that a second server has pulled, but not yet delivered. If that server is lost, the next one pulls them again.
--
-- They have a table of their own. So a poll costs the same however many there are, and neither the view outbox.event nor a
-- puller that only deletes can see them. The puller deletes them too: see src/pull/kept_rows.hpp.

IF to_regclass('outbox.sql_edition_kept') IS NULL THEN
    -- After the first two, it has the columns of sql_edition_event, in their order.
    CREATE TABLE outbox.sql_edition_kept (
        pull_order     bigint PRIMARY KEY,      -- IDs commit out of order, so they cannot say what a puller has seen
        pulled_at      timestamptz NOT NULL,
        id             bigint NOT NULL,
        event_id       uuid NOT NULL,
        event_type     text NOT NULL,
        entity_type    text,
        entity_id      text,
        ordering_key   text,
        payload        json NOT NULL,
        workspace_id   text,
        project_id     text,
        initiator_id   text,
        initiator_type text NOT NULL,
        schema_version text,
        headers        jsonb,
        created_at     timestamptz NOT NULL,
        has_given_id   boolean,
        transaction_id xid8
    ) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 5000, vacuum_index_cleanup = on);
END IF;

-- ANALYZE would keep samples of these columns in pg_statistic after their events are gone, beyond the reach of an erasure.
EXECUTE (SELECT coalesce(string_agg(format('ALTER TABLE %s ALTER %I SET STATISTICS 0', attrelid::regclass, attname), '; '), '')
           FROM pg_attribute
          WHERE attrelid IN ('outbox.sql_edition_event'::regclass, 'outbox.sql_edition_kept'::regclass)
            AND attname IN ('entity_id', 'ordering_key', 'workspace_id', 'project_id', 'initiator_id', 'headers')
            AND attstattarget IS DISTINCT FROM 0);

-- Moves the events that a puller has stored, and returns the highest pull_order that they got. "seen" is the highest that the
-- puller knows. If another puller has added later ones, nothing moves and the result is null: the caller must read those first.
--
-- The numbers start at the clock's microseconds. A counter would repeat them after a failover or a restore of this database,
-- and a puller would skip rows that it has not seen. xmin tells an event from a later one that has reused its ID.
CREATE OR REPLACE FUNCTION outbox.keep_events(xmins xid[], ids bigint[], seen bigint) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    base CONSTANT bigint := greatest(seen, outbox.clock_number());
    highest bigint;
BEGIN
    PERFORM pg_advisory_xact_lock('outbox.sql_edition_kept'::regclass::bigint << 32);
    IF EXISTS (SELECT FROM outbox.sql_edition_kept WHERE pull_order > seen) THEN
        RETURN NULL;
    END IF;
    -- With a plain "=", the planner may read the whole table for each ID, if ANALYZE has seen it empty.
    WITH moved AS (DELETE FROM outbox.sql_edition_event AS e
                    USING unnest(xmins, ids) WITH ORDINALITY AS p (pulled_xmin, pulled_id, place)
                    WHERE e.id = ANY (ARRAY[pulled_id]) AND e.xmin = pulled_xmin RETURNING base + place, now(), e.*),
         kept AS (INSERT INTO outbox.sql_edition_kept SELECT * FROM moved RETURNING pull_order)
    SELECT max(pull_order) INTO highest FROM kept;
    RETURN coalesce(highest, seen);
END $$;

