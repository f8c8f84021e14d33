
-- TimescaleDB's hypertables, whose chunks have copies of their row triggers.

CREATE OR REPLACE FUNCTION outbox.is_hypertable(target regclass) RETURNS boolean
    LANGUAGE c STABLE STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_is_hypertable';
COMMENT ON FUNCTION outbox.is_hypertable IS 'Internal. Whether the table is a hypertable of TimescaleDB.';
