
-- The background workers.

CREATE OR REPLACE FUNCTION outbox.check_preload() RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_preload';
COMMENT ON FUNCTION outbox.check_preload IS
    'Internal. Raises object_not_in_prerequisite_state unless shared_preload_libraries has loaded this version of outbox_relay.';

CREATE OR REPLACE FUNCTION outbox.start_keeper() RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_start_keeper';
COMMENT ON FUNCTION outbox.start_keeper IS
    'Internal. Asks the launcher to start the keeper of this database at commit. CREATE EXTENSION does this automatically.';

CREATE OR REPLACE FUNCTION outbox.wake_workers() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_wake_workers';
COMMENT ON FUNCTION outbox.wake_workers IS 'Internal. Wakes the workers of webhooks and jobs when the transaction commits.';

CREATE OR REPLACE FUNCTION outbox.announce_change() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_announce_change';
COMMENT ON FUNCTION outbox.announce_change IS 'Internal. Makes all workers of this database reload their destinations at commit.';

CREATE OR REPLACE FUNCTION outbox.workers()
    RETURNS TABLE (kind text, name text, lane smallint, failed boolean, waited interval, processes_needed integer)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_workers';
COMMENT ON FUNCTION outbox.workers IS
    'Internal. Lists the workers of this database for outbox.problems(), with the time that each has waited for a worker slot.';

CREATE OR REPLACE FUNCTION outbox.lanes_without_transform() RETURNS TABLE (relay text, lane smallint)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lanes_without_transform';
COMMENT ON FUNCTION outbox.lanes_without_transform IS
    'Internal. Lists the lanes whose last backoff began because their transform, its role or a privilege was missing.';

CREATE OR REPLACE FUNCTION outbox.sender_failures()
    RETURNS TABLE (relay_id integer, lane smallint, failures bigint, last_at timestamptz, cause text)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_sender_failures';
COMMENT ON FUNCTION outbox.sender_failures IS 'Internal. Lists the lanes whose sender process has failed, with the last cause.';
