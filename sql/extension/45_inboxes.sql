
-- Inboxes.

CREATE OR REPLACE FUNCTION outbox.lock_inbox(name text) RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lock_inbox';
COMMENT ON FUNCTION outbox.lock_inbox IS
    'Internal. Returns the inbox_id. The worker waits until the transaction ends, and then reloads.';

CREATE OR REPLACE FUNCTION outbox.create_inbox(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_inbox';
COMMENT ON FUNCTION outbox.create_inbox IS
    'Starts consuming a queue with a handler, and returns the options. Errors: duplicate_object, invalid_parameter_value, '
    'undefined_function.';

CREATE OR REPLACE FUNCTION outbox.alter_inbox(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_inbox';
COMMENT ON FUNCTION outbox.alter_inbox IS 'Changes the given options of an inbox; null resets one. Returns the options.';

CREATE OR REPLACE FUNCTION outbox.drop_inbox(name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target integer := outbox.lock_inbox(name);
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE invalid_transaction_state USING MESSAGE = 'outbox.drop_inbox() needs a READ COMMITTED transaction',
              DETAIL = 'Events parked after the transaction''s snapshot would be lost.';
    END IF;
    IF EXISTS (SELECT FROM outbox.inbox_parked WHERE inbox_id = target) THEN
        RAISE object_in_use USING MESSAGE = format('inbox "%s" has events that are parked or dead', name),
              HINT = 'Handle the parked events with outbox.retry_now(), or make them dead with outbox.skip_event(). '
                     'Use outbox.resend() to handle dead events again, or outbox.discard_dead() to delete them.';
    END IF;
    DELETE FROM outbox.inbox_seen WHERE inbox_id = target;
    DELETE FROM outbox.inbox WHERE inbox_id = target;
END
$$;
COMMENT ON FUNCTION outbox.drop_inbox IS 'Removes an inbox and its deduplication IDs, but not its queue. Errors: object_in_use.';

CREATE OR REPLACE FUNCTION outbox.discard_parked(inbox_id integer, ids bigint[]) RETURNS bigint
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH gone AS (DELETE FROM outbox.inbox_parked AS p WHERE p.inbox_id = $1 AND id = ANY ($2) RETURNING message_id),
         noted AS (UPDATE outbox.inbox_seen AS s SET discarded_at = clock_timestamp()
                     FROM gone WHERE s.inbox_id = $1 AND s.message_id = gone.message_id)
    SELECT count(*) FROM gone
$$;
COMMENT ON FUNCTION outbox.discard_parked IS 'Internal. Deletes these events of an inbox, records that for traces, and returns their number.';

-- The workers decide the same with require_trusted_owner() in src/relay/handler/lookup.cpp.
CREATE OR REPLACE FUNCTION outbox.roles_needed() RETURNS TABLE (kind text, name text, function text, owner text)
    LANGUAGE sql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp AS $$
    SELECT kind, name, function, owner
      FROM (SELECT kind, name, coalesce(options ->> 'handler', options ->> 'transform'),
                   CASE WHEN options ? 'handler' THEN 'jsonb' ELSE 'jsonb, text' END
              FROM outbox.destination_state
             WHERE options ->> 'role' = ANY (ARRAY(SELECT rolname::text FROM pg_roles WHERE rolsuper))) AS d (kind, name, function, arguments)
      JOIN (SELECT format('%s.%I', pronamespace::regnamespace, proname), oidvectortypes(proargtypes), rolname::text
              FROM pg_proc JOIN pg_roles AS r ON r.oid = proowner
             WHERE proargtypes[0] = 'jsonb'::regtype AND NOT rolsuper) AS f (function, arguments, owner) USING (function, arguments)
     WHERE (function, owner) NOT IN (TABLE outbox.trusted_owner)
$$;
COMMENT ON FUNCTION outbox.roles_needed IS
    'Internal. The destinations that wait, because their function would run as a superuser whom no call has chosen for its owner.';
