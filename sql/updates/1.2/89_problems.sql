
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
    SELECT * FROM outbox.relay_problems(max_delay)
    UNION ALL SELECT * FROM outbox.database_problems()
    UNION ALL SELECT * FROM outbox.inbox_problems(max_delay)
    UNION ALL SELECT * FROM outbox.pull_problems(max_delay)
    UNION ALL SELECT * FROM outbox.webhook_problems(max_delay)
    UNION ALL SELECT * FROM outbox.job_problems()
    UNION ALL SELECT * FROM outbox.trigger_problems()
    UNION ALL SELECT * FROM outbox.worker_problems(max_delay)
    $$;
