
-- All problems together, and the status that follows from them.
--
-- Planning takes most of the time. So a part is called only if its subject exists, and the large ones are in PL/pgSQL, which keeps
-- their plans for the session.

CREATE OR REPLACE FUNCTION outbox.problems_with_kind(max_delay interval)
    RETURNS TABLE (kind text, severity text, problem text, relay text, lane smallint, detail text)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    SELECT 'relay', * FROM outbox.relay_problems(max_delay)
    UNION ALL SELECT 'relay', * FROM outbox.database_problems()
    UNION ALL SELECT NULL, * FROM outbox.server_copy_problems() WHERE EXISTS (TABLE outbox.paused_by_restore)
    UNION ALL SELECT 'inbox', * FROM outbox.inbox_problems(max_delay) WHERE EXISTS (TABLE outbox.inbox)
    UNION ALL SELECT 'relay', * FROM outbox.queue_problems()
    UNION ALL SELECT 'pull', * FROM outbox.pull_problems(max_delay) WHERE EXISTS (TABLE outbox.pull)
    UNION ALL SELECT NULL, * FROM outbox.webhook_problems(max_delay) WHERE EXISTS (TABLE outbox.webhook)
    UNION ALL SELECT NULL, * FROM outbox.certificate_problems()
    UNION ALL SELECT NULL, * FROM outbox.job_problems()
    UNION ALL SELECT NULL, * FROM outbox.schedule_problems(max_delay)
    UNION ALL SELECT NULL, * FROM outbox.trigger_problems()
    UNION ALL SELECT NULL, * FROM outbox.inheritance_problems()
    UNION ALL SELECT 'subscription', * FROM outbox.subscription_problems(max_delay)
    UNION ALL SELECT NULL, * FROM outbox.worker_problems(max_delay)
    UNION ALL SELECT * FROM outbox.citus_problems(max_delay);
END $$;
COMMENT ON FUNCTION outbox.problems_with_kind IS
    'Internal. Returns outbox.problems(), and whether its column relay names a relay, inbox, pull or subscription.';

CREATE OR REPLACE FUNCTION outbox.problems(
    max_delay    interval DEFAULT '5 minutes',
    OUT severity text,
    OUT problem  text,
    OUT relay    text,
    OUT lane     smallint,
    OUT detail   text
) RETURNS SETOF record
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS $$
    SELECT severity, problem, relay, lane, detail FROM outbox.problems_with_kind(max_delay)
    $$;
COMMENT ON FUNCTION outbox.problems IS
    'Returns the current problems, with the severity failing or degraded. docs/how-to/troubleshooting.md has a section for '
    'each.';

CREATE OR REPLACE FUNCTION outbox.health(
    max_delay   interval DEFAULT '5 minutes',
    OUT status  text,
    OUT reasons text[]
) RETURNS record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_health';
COMMENT ON FUNCTION outbox.health IS
    'Returns the status ok, degraded or failing, and the reasons, worst first. Events that have waited longer than max_delay '
    'are late. The status is failing if the library is not preloaded. Errors: null_value_not_allowed.';
