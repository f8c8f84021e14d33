
CREATE FUNCTION outbox.workers()
    RETURNS TABLE (kind text, name text, lane smallint, failed boolean, waited interval, processes_needed integer)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_workers';
COMMENT ON FUNCTION outbox.workers IS 'Lists the workers of this database for outbox.problems(), with the time that each has waited for a worker slot.';
REVOKE ALL ON FUNCTION outbox.workers FROM PUBLIC;

CREATE FUNCTION outbox.wake_workers() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_wake_workers';
COMMENT ON FUNCTION outbox.wake_workers IS 'Wakes the workers of webhooks and jobs when the transaction commits.';
REVOKE ALL ON FUNCTION outbox.wake_workers FROM PUBLIC;

CREATE OR REPLACE FUNCTION outbox.lock_webhook(name text, retry boolean DEFAULT false) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target bigint := (SELECT webhook_id FROM outbox.webhook AS w WHERE w.name = $1 FOR UPDATE);
BEGIN
    IF target IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('webhook "%s" does not exist', name), HINT = 'outbox.webhooks lists the webhooks.';
    END IF;
    INSERT INTO outbox.webhook_change VALUES (target, retry);
    PERFORM outbox.wake_workers();
    RETURN target;
END
$$;
