
-- How a call or view on a Citus coordinator says that it leaves out the workers. Elsewhere, these do nothing.

CREATE OR REPLACE FUNCTION outbox.warn_of_other_nodes() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_warn_of_other_nodes';
COMMENT ON FUNCTION outbox.warn_of_other_nodes IS 'Internal. Warns that a call covers only the Citus coordinator.';

-- A stable condition without columns is evaluated before the scan, and so also for a view without rows.
CREATE OR REPLACE FUNCTION outbox.note_other_nodes() RETURNS boolean
    LANGUAGE c STABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_note_other_nodes';
COMMENT ON FUNCTION outbox.note_other_nodes IS 'Internal. Sends a notice that a view covers only the Citus coordinator. Returns true.';
