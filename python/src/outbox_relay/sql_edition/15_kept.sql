-- Kept events: those that a second server has pulled, but not delivered within a few seconds. If that server is lost, the next one
-- pulls them again.
--
-- They have a table of their own. So a poll costs the same however many there are, and neither the view outbox.event nor a
-- puller that only deletes can see them. 17_pull.sql moves them here, and deletes them.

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
