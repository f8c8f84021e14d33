-- Health: outbox.health(), problems() and metrics(), with the extension's arguments and columns, so that one query watches both.
--
-- They write nothing, so they also run on a standby. Their results name tables and columns, but never a row's values.

-- The rules whose staged changes have committed without a flush. A standby cannot read an unlogged table.
CREATE OR REPLACE FUNCTION outbox.staged_orphans() RETURNS SETOF regclass LANGUAGE plpgsql AS $$
BEGIN
    IF NOT pg_is_in_recovery() THEN
        RETURN QUERY SELECT DISTINCT (shape).target::regclass FROM outbox.sql_edition_stage
                      WHERE (shape).target IS NOT NULL AND transaction_id IS DISTINCT FROM pg_current_xact_id_if_assigned();
    END IF;
END $$;

-- Unlike to_regclass(), it needs no privilege on the schema.
CREATE OR REPLACE FUNCTION outbox.relation_named(name text) RETURNS regclass LANGUAGE sql STABLE
RETURN (SELECT c.oid FROM parse_ident(name) AS parts JOIN pg_namespace AS n ON nspname = parts[1]::name
          JOIN pg_class AS c ON relnamespace = n.oid AND relname = parts[2]::name WHERE relkind IN ('r', 'p'));

-- The problems of triggers and rules. The second server's puller calls this too. Tables with the same cause share a row.
CREATE OR REPLACE FUNCTION outbox.capture_problems() RETURNS TABLE (severity text, problem text, detail text)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off AS $$
    WITH triggers AS MATERIALIZED (
        SELECT tgrelid::regclass AS target, (tgtype & 1) = 1 AS is_for_rows, tgenabled, tgparentid, relkind
          FROM outbox.capture_triggers() JOIN pg_class AS c ON c.oid = tgrelid
    ), rules AS MATERIALIZED (
        SELECT target, outbox.next_tracking(target, function) AS t FROM outbox.row_triggers()
    ), found (severity, problem, target, cause) AS (
        -- As in the extension, a disabled trigger is an operator's choice, but nobody may know of a missing one.
        -- Rows lie in the partitions, which have their own copies of a row trigger.
        SELECT 'degraded', 'capture disabled', target, 'a capture trigger is disabled' FROM triggers
         WHERE NOT (is_for_rows AND relkind = 'p')
           AND (tgenabled = 'D' OR tgenabled = 'R' AND NOT EXISTS (SELECT FROM pg_replication_origin))
        UNION
        SELECT 'failing', 'capture disabled', target, 'a capture trigger is missing'
          FROM (SELECT target FROM triggers WHERE tgparentid = 0 GROUP BY target HAVING count(DISTINCT is_for_rows) = 1
                UNION SELECT target FROM outbox.unused_functions() WHERE target IS NOT NULL) AS incomplete
        UNION
        SELECT 'failing', 'capture disabled', c.oid, 'it has taken the name of a tracked table, but is not tracked'
          FROM rules, unnest((t).table_names) AS former JOIN pg_class AS c ON c.oid = outbox.relation_named(former)
         WHERE NOT EXISTS (SELECT FROM triggers WHERE triggers.target = c.oid)
        UNION
        SELECT 'degraded', 'capture disabled', inhrelid, 'it inherits from a tracked table, but is not tracked'
          FROM pg_inherits JOIN pg_class ON oid = inhrelid
         WHERE relkind = 'r' AND NOT relispartition AND relpersistence <> 't'
           AND inhparent IN (SELECT target FROM rules) AND inhrelid NOT IN (SELECT target FROM rules)
        UNION
        SELECT 'degraded', 'capture disabled', target, 'its rule has an unsupported key that can hide data, so it makes no events'
          FROM rules WHERE outbox.captures_nothing((t).rule)
        UNION
        SELECT 'failing', 'capture disabled', target, 'its rule has neither a key nor a column left' FROM rules
         WHERE CASE WHEN (t).rule -> 'entity_id' = 'null' THEN NOT EXISTS (SELECT FROM outbox.published_columns(t)) END
        UNION
        SELECT 'failing', 'capture disabled', target, 'its rule cannot run: ' || fault
          FROM rules, coalesce((t).fault, outbox.rival_in(t)) AS fault WHERE fault IS NOT NULL
        UNION
        SELECT CASE WHEN mode IS NULL THEN 'failing' ELSE 'degraded' END, 'capture disabled', target,
               format('a trigger of its list in table %s is %s', items, CASE WHEN mode IS NULL THEN 'missing' ELSE 'disabled' END)
          FROM (SELECT * FROM rules WHERE (t).lists IS NOT NULL OFFSET 0) AS with_lists, outbox.list_triggers(t)
         WHERE definition IS NOT NULL AND coalesce(mode, 'D') = 'D'
        UNION
        SELECT 'degraded', 'capture disabled', tgrelid, 'the trigger of a list is disabled in this partition'
          FROM pg_trigger WHERE tgname ^@ '!outbox_list' AND tgparentid <> 0 AND tgenabled = 'D'
        UNION
        SELECT 'failing', 'capture disabled', target, format('table %s has replaced that of its list "%s"', former, name)
          FROM rules, outbox.lists_of(t), unnest((list).table_names) AS former
         WHERE outbox.relation_named(former) <> outbox.table_of_list(name, list)
        UNION
        SELECT 'failing', 'capture disabled', target,
               'a writer has changed the setting outbox.staged, so some of its changes have made no events'
          FROM outbox.staged_orphans() AS target
        UNION
        SELECT 'degraded', 'rule needs review', target, 'there is no salt, so the mask sha256 redacts its values'
          FROM rules WHERE outbox.lacks_salt((t).rule)
        UNION
        SELECT 'degraded', 'rule lost', target, 'a tool has removed its rule, so its writes fail once it is altered'
          FROM rules WHERE (t).rule IS NULL
        UNION
        SELECT 'degraded', 'rule needs review', target, (t).warning FROM rules WHERE (t).warning IS NOT NULL
    )
    SELECT severity, problem, format('table %s%s: %s', min(target::text), ' and ' || nullif(count(*) - 1, 0) || ' more', cause)
      FROM found GROUP BY severity, problem, cause ORDER BY 1 DESC, 2, 3
$$;

-- It reads one row of each table of events, so its cost does not depend on the backlog.
--
-- While a puller is connected, the second server judges the kept events. This database does not know its option keep_for, so
-- it reports only an age far beyond that option's default. A standby may lag behind the beats, and assumes that they go on.
CREATE OR REPLACE FUNCTION outbox.problems(max_delay interval DEFAULT '5 minutes', OUT severity text, OUT problem text,
                                           OUT relay text, OUT lane smallint, OUT detail text) RETURNS SETOF record
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET IntervalStyle = 'postgres' AS $$
    WITH state AS MATERIALIZED (
        SELECT clock_timestamp() - (SELECT created_at FROM outbox.sql_edition_event ORDER BY id LIMIT 1) AS waited,
               clock_timestamp() - (SELECT pulled_at FROM outbox.sql_edition_kept ORDER BY pull_order LIMIT 1) AS kept,
               pg_is_in_recovery() OR outbox.has_puller() AS has_puller
    )
    SELECT 'failing', 'pull stalled', NULL, NULL::smallint,
           concat('the oldest event has waited for ', date_trunc('second', waited),
                  CASE WHEN NOT has_puller THEN ', and no puller is connected' END)
      FROM state WHERE waited > max_delay
    UNION ALL
    SELECT 'failing', 'no puller', NULL, NULL,
           format('events that were pulled %s ago may not have been delivered', date_trunc('second', kept))
      FROM state WHERE kept > max_delay AND NOT has_puller
    UNION ALL
    SELECT 'degraded', 'old kept events', NULL, NULL, format('the oldest was pulled %s ago', date_trunc('second', kept))
      FROM state WHERE kept > interval '7 days' AND has_puller
    UNION ALL
    SELECT severity, problem, NULL, NULL, detail FROM outbox.capture_problems()
$$;
COMMENT ON FUNCTION outbox.problems IS
    'Returns the current problems, with the severity failing or degraded. docs/how-to/troubleshooting.md has a section for each.';

-- An installed stub of health() only refuses, and has another result type. 90_end.sql repeats its grants.
IF pg_get_function_result(to_regprocedure('outbox.health(interval)')) = 'text' THEN
    health_grants := (SELECT proacl FROM pg_proc WHERE oid = to_regprocedure('outbox.health(interval)'));
    DROP FUNCTION outbox.health(interval);
END IF;

CREATE OR REPLACE FUNCTION outbox.health(max_delay interval DEFAULT '5 minutes', OUT status text, OUT reasons text[]) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF max_delay IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'max_delay must not be null', HINT = 'Leave it out for 5 minutes.';
    END IF;
    SELECT coalesce(max(severity), 'ok'), coalesce(array_agg(problem || ': ' || detail ORDER BY severity DESC, problem, detail), '{}')
      INTO status, reasons FROM outbox.problems(max_delay);
END $$;
COMMENT ON FUNCTION outbox.health IS 'Returns the status ok, degraded or failing, and the reasons, worst first.';

-- monitoring/sql_exporter.yaml reads this, and so serves a source as it is.
--
-- The cost must not grow with the backlog, so more than 1,000 events are estimated from the range of their IDs. If that includes
-- a jump of outbox.lift_ids(), the size of the table limits the estimate.
CREATE OR REPLACE FUNCTION outbox.metrics() RETURNS text LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH oldest AS MATERIALIZED (
        SELECT id, created_at FROM outbox.sql_edition_event ORDER BY id LIMIT 1001
    ), gauges (name, value) AS (VALUES
        ('backlog', (SELECT CASE WHEN count(*) <= 1000 THEN count(*)
                                 ELSE least((SELECT id FROM outbox.sql_edition_event ORDER BY id DESC LIMIT 1) - min(id) + 1,
                                            pg_relation_size('outbox.sql_edition_event') / 64) END FROM oldest)),
        ('oldest_pending_seconds', (SELECT greatest(extract(epoch FROM clock_timestamp() - min(created_at)), 0) FROM oldest)),
        ('kept_bytes', pg_total_relation_size('outbox.sql_edition_kept'))
    )
    SELECT concat_ws(chr(10), (SELECT string_agg(format('# TYPE outbox_source_%1$s gauge%2$soutbox_source_%1$s{database=%3$s} %4$s',
                                                        name, chr(10), to_json(current_database()), value), chr(10)) FROM gauges),
                     '# TYPE outbox_health_problem gauge',
                     string_agg(format('outbox_health_problem{database=%s,severity="%s",kind="%s"} 1',
                                       to_json(current_database()), severity, problem), chr(10)),
                     '# TYPE outbox_health gauge',
                     format('outbox_health{database=%s} %s', to_json(current_database()),
                            CASE max(severity) WHEN 'failing' THEN 2 WHEN 'degraded' THEN 1 ELSE 0 END), '# EOF', '')
      FROM (SELECT DISTINCT severity, problem FROM outbox.problems()) AS kinds
$$;
COMMENT ON FUNCTION outbox.metrics IS
    'Returns the backlog, the size of the kept events, the health and its problems in the text format of OpenMetrics.';

