
CREATE FUNCTION outbox.create_inbox(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_inbox';
COMMENT ON FUNCTION outbox.create_inbox IS
    'Starts consuming a queue with a handler, and returns the options. Errors: duplicate_object, invalid_parameter_value, undefined_function.';

CREATE FUNCTION outbox.alter_inbox(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_inbox';
COMMENT ON FUNCTION outbox.alter_inbox IS 'Changes the given options of an inbox; null resets one. Returns the options.';

CREATE FUNCTION outbox.lock_inbox(name text) RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lock_inbox';
COMMENT ON FUNCTION outbox.lock_inbox IS 'Returns the inbox_id. The worker waits until the transaction ends, and then reloads.';

CREATE FUNCTION outbox.drop_inbox(name text) RETURNS void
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
              HINT = 'Handle them with outbox.redrive_inbox(), or delete them with outbox.discard_inbox().';
    END IF;
    DELETE FROM outbox.inbox_seen WHERE inbox_id = target;
    DELETE FROM outbox.inbox WHERE inbox_id = target;
END
$$;
COMMENT ON FUNCTION outbox.drop_inbox IS 'Removes an inbox and its deduplication IDs, but not its queue. Errors: object_in_use.';

CREATE FUNCTION outbox.pause_inbox(name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_inbox($1);
    UPDATE outbox.inbox SET paused_at = clock_timestamp(), paused_by = session_user, pause_reason = $2 WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.pause_inbox IS 'Stops an inbox. Messages wait in its queue.';

CREATE FUNCTION outbox.resume_inbox(name text) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_inbox($1);
    UPDATE outbox.inbox SET paused_at = NULL, resumed_by = session_user, log_id = (SELECT log_id FROM outbox.installation) WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.resume_inbox IS 'Resumes an inbox that was paused manually or by a restore.';

CREATE FUNCTION outbox.redrive_inbox(name text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target integer := outbox.lock_inbox(name);
    events bigint;
BEGIN
    -- The worker schedules the oldest event of each key.
    UPDATE outbox.inbox_parked AS p SET state = 'parked', attempts = 0, next_attempt_at = NULL
     WHERE inbox_id = target AND attempts > 0 AND p.id = coalesce($2, p.id);
    GET DIAGNOSTICS events = ROW_COUNT;
    RETURN events;
END
$$;
COMMENT ON FUNCTION outbox.redrive_inbox IS 'Retries the failed events of an inbox now, dead or parked, or the one with that id. Returns their number.';

CREATE FUNCTION outbox.discard_inbox(name text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target integer := outbox.lock_inbox(name);
    events bigint;
BEGIN
    DELETE FROM outbox.inbox_parked AS p WHERE inbox_id = target AND coalesce(p.id = $2, state = 'dead');
    GET DIAGNOSTICS events = ROW_COUNT;
    RAISE LOG 'outbox_relay: % events of inbox "%" were discarded by %', events, name, session_user;
    RETURN events;
END
$$;
COMMENT ON FUNCTION outbox.discard_inbox IS 'Deletes the dead letters of an inbox, or the event with that id. Returns their number.';

CREATE FUNCTION outbox.inbox_worker_stats(inbox_id integer) RETURNS TABLE (
    state text, since timestamptz, detail text, pid integer, broker text,
    received bigint, handled bigint, duplicates bigint, filtered bigint, failed bigint,
    memory bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_inbox_worker_stats';
COMMENT ON FUNCTION outbox.inbox_worker_stats IS 'The part of outbox.inbox_stats() that is in shared memory.';

CREATE FUNCTION outbox.inbox_stats() RETURNS TABLE (
    inbox text, queue text, state text, since timestamptz, detail text, pid integer, broker text,
    received bigint, handled bigint, duplicates bigint, filtered bigint, failed bigint,
    parked bigint, dead bigint, oldest_parked timestamptz, memory bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT i.name, i.options ->> 'queue',
           CASE WHEN pause.detail IS NULL THEN w.state ELSE 'paused' END, coalesce(i.paused_at, w.since),
           coalesce(pause.detail, CASE w.state WHEN 'stopped' THEN 'see outbox_relay.databases, max_worker_processes and the server log' END, w.detail),
           w.pid, w.broker, w.received, w.handled, w.duplicates, w.filtered, w.failed,
           p.parked, p.dead, p.oldest, w.memory, w.last_error, w.last_error_at
      FROM outbox.inbox AS i
     CROSS JOIN outbox.inbox_worker_stats(i.inbox_id) AS w
     CROSS JOIN LATERAL (SELECT CASE WHEN i.log_id <> (SELECT log_id FROM outbox.installation) THEN 'restored or copied: run outbox.resume_inbox()'
                                     WHEN i.paused_at IS NOT NULL THEN concat_ws(': ', 'by ' || i.paused_by, i.pause_reason) END) AS pause (detail)
     CROSS JOIN LATERAL (SELECT count(*) FILTER (WHERE state = 'parked'), count(*) FILTER (WHERE state = 'dead'),
                                min(parked_at) FILTER (WHERE state = 'parked')
                           FROM outbox.inbox_parked WHERE inbox_id = i.inbox_id) AS p (parked, dead, oldest)
     ORDER BY i.name
$$;
COMMENT ON FUNCTION outbox.inbox_stats IS 'Returns the state and counters of each inbox. See docs/reference/functions.md.';

REVOKE ALL ON FUNCTION outbox.create_inbox, outbox.alter_inbox, outbox.lock_inbox, outbox.drop_inbox, outbox.pause_inbox,
    outbox.resume_inbox, outbox.redrive_inbox, outbox.discard_inbox, outbox.inbox_worker_stats, outbox.inbox_stats FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.inbox_stats TO pg_monitor;
