
-- ANALYZE copies sample values into pg_statistic, and never removes those of a table that has become empty. They would outlive
-- the events, and an erasure. So the tables that hold events, or errors that quote them, have statistics only on their numbers
-- and times, and on the names that our queries select by. Setting that blocks neither reads nor writes.
DO $$
DECLARE
    target regclass;
    number smallint;
    name name;
BEGIN
    FOR target, number, name IN
        SELECT c.oid, attnum, attname FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid
         WHERE coalesce(pg_partition_root(c.oid), c.oid) = ANY ('{
                   outbox.event, outbox.parked, outbox.scheduled_event, outbox.capture_failure, outbox.inbox_parked, outbox.job,
                   outbox.webhook_delivery, outbox.webhook_attempt, outbox.pull_dead, outbox.pull_problem, outbox.archiving,
                   outbox.carried_event}'::regclass[])
           AND atttypid = ANY ('{text, jsonb, bytea}'::regtype[]) AND attstattarget IS DISTINCT FROM 0
           AND attname NOT IN ('state', 'reason', 'effect', 'event_type', 'entity_type', 'message_id')
    LOOP
        EXECUTE format('ALTER TABLE ONLY %s ALTER %I SET STATISTICS 0', target, name);
        DELETE FROM pg_statistic WHERE (starelid, staattnum) = (target, number);
    END LOOP;
END
$$;
