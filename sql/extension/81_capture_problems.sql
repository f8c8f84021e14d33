
-- Problems of the triggers that capture changes.

CREATE OR REPLACE FUNCTION outbox.lost_trigger_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH present AS (
        SELECT tgrelid::regclass AS target, tgname AS trigger_name, tgtype & 1 = 1 AS is_for_rows
          FROM pg_trigger WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc)
    ), lost AS (
        SELECT target, trigger_name FROM outbox.lost_trigger JOIN pg_class ON oid = target
         -- The table may since have been adopted, or have become a partition of a tracked table.
         WHERE NOT EXISTS (SELECT FROM pg_trigger
                            WHERE tgrelid = target AND (tgfoid = 'outbox.capture'::regproc AND tgparentid <> 0
                                                        OR tgfoid = 'outbox.adopted_row'::regproc AND rule IS NOT NULL))
        UNION
        -- A loss that no event trigger has seen has no record. The trigger that is left shows it.
        SELECT target, '!outbox_capture' FROM present
         WHERE trigger_name = '!outbox_capture_truncate' AND target NOT IN (SELECT target FROM present WHERE is_for_rows)
        UNION
        SELECT target, '!outbox_adopt' FROM present WHERE trigger_name = '~outbox_adopt_mark'
        EXCEPT
        SELECT target, trigger_name FROM present
    )
    -- A disabled trigger is an operator's choice, but nobody may know of a missing one.
    SELECT 'failing', 'capture disabled', NULL, NULL::smallint,
           format('a trigger is missing from %s of the tracked or adopted tables, such as %s',
                  count(DISTINCT target), (array_agg(format('"%s" on %s', trigger_name, target) ORDER BY target::text, trigger_name))[1])
      FROM lost
    HAVING count(*) > 0;
END $$;
COMMENT ON FUNCTION outbox.lost_trigger_problems IS
    'Internal. The part of outbox.problems() that concerns triggers that were dropped, replaced or renamed.';

-- A view hides no writes if it reads the table that had its name, which is still captured, or reads only captured tables.
CREATE OR REPLACE FUNCTION outbox.is_compatibility_view(target regclass, source regclass, is_list boolean) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH RECURSIVE reached (relation) AS (
        SELECT target::oid
        UNION
        SELECT refobjid FROM reached
          JOIN pg_rewrite AS r ON ev_class = relation AND ev_type = '1'
          JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, r.oid, 'pg_class'::regclass)
    )
    SELECT (bool_or(is_captured AND (is_list OR relation = source)) OR bool_and(is_captured)) IS TRUE
      FROM reached JOIN pg_class AS c ON c.oid = relation AND relkind IN ('r', 'p', 'f'),
           LATERAL (SELECT count(*) > 0 FROM pg_trigger
                     WHERE tgrelid = relation
                       AND CASE WHEN is_list THEN tgfoid = 'outbox.capture_list'::regproc AND tgconstrrelid = source
                                ELSE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc) END) AS t (is_captured)
$$;
COMMENT ON FUNCTION outbox.is_compatibility_view IS 'Internal. Whether a view with a name from outbox.vacated_name shows captured rows.';

CREATE OR REPLACE FUNCTION outbox.replaced_table_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'failing', 'capture disabled', NULL, NULL::smallint,
           format('%s has replaced %s of the %s, such as %s: %s, or call outbox.untrack()',
                  CASE WHEN is_view THEN 'a view' ELSE 'a table without triggers' END, count(*),
                  CASE WHEN is_list THEN 'tables of lists' ELSE 'tracked or adopted tables' END, min(c.oid::regclass::text),
                  CASE WHEN is_list THEN 'define the list again' WHEN is_view THEN 'track the tables that it reads'
                       ELSE 'restore its rule with outbox.alter_rule(table, ''{}'')' END)
      FROM outbox.vacated_name
      JOIN pg_namespace AS n ON nspname = schema_name
      JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, table_name) AND relkind IN ('r', 'p', 'v', 'm'),
           LATERAL (SELECT relkind IN ('v', 'm')) AS kind (is_view)
     WHERE NOT EXISTS (SELECT FROM pg_trigger
                        WHERE tgrelid = c.oid AND CASE WHEN is_list THEN tgfoid = 'outbox.capture_list'::regproc
                                                       ELSE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc) END)
       AND (NOT is_list OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = source AND tgfoid = 'outbox.capture'::regproc))
       AND NOT (is_view AND outbox.is_compatibility_view(c.oid, source, is_list))
     GROUP BY is_list, is_view;
END $$;
COMMENT ON FUNCTION outbox.replaced_table_problems IS
    'Internal. The part of outbox.problems() that concerns tables and views that have taken the name of a captured table.';

CREATE OR REPLACE FUNCTION outbox.trigger_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH triggers AS (
        -- Rows lie in the partitions, which have their own copies of a row trigger.
        SELECT tgrelid::regclass AS target, tgenabled
          FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid
         WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.capture_list'::regproc, 'outbox.adopted_row'::regproc)
           AND CASE tgtype & 1 WHEN 1 THEN relkind <> 'p' ELSE tgenabled = 'D' END
    ), subscribed AS (
        SELECT srrelid FROM pg_subscription_rel JOIN pg_subscription AS s ON s.oid = srsubid WHERE subenabled
    )
    SELECT 'degraded', 'capture disabled', NULL, NULL::smallint,
           format('%s of the tracked or adopted tables, such as %s', count(DISTINCT target), min(target::text))
      FROM triggers
     -- ENABLE REPLICA needs a subscription, or another tool that replicates into this server.
     WHERE tgenabled = 'D' OR tgenabled = 'R' AND NOT EXISTS (SELECT FROM pg_replication_origin)
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'capture disabled', NULL, NULL, format('DDL is not checked against the rules: event trigger %s is disabled', min(evtname::text))
      FROM pg_event_trigger WHERE evtfoid = 'outbox.guard_rules'::regproc AND evtenabled IN ('D', 'R')
    HAVING count(*) > 0
    UNION ALL
    SELECT * FROM outbox.lost_trigger_problems()
    UNION ALL
    SELECT * FROM outbox.replaced_table_problems()
    UNION ALL
    -- outbox.track() creates neither WHEN nor UPDATE OF, and leaves out only the operations without a verb. A manual trigger
    -- may have the same name, but its rule lacks the defaults.
    SELECT 'degraded', 'capture disabled', NULL, NULL,
           format('the trigger of table %s fires for fewer changes than its rule captures', min(tgrelid::regclass::text))
      FROM pg_trigger AS t
     WHERE tgfoid = 'outbox.capture'::regproc AND tgname = '!outbox_capture' AND tgparentid = 0
       AND CASE WHEN tgqual IS NOT NULL OR cardinality(tgattr) > 0
                     OR EXISTS (SELECT FROM (VALUES ('insert', 4), ('delete', 8), ('update', 16)) AS o (operation, flag)
                                 WHERE CASE tgtype & flag WHEN 0 THEN outbox.rule_of(tgargs) -> 'verbs' -> operation IS DISTINCT FROM 'null' END)
                THEN (SELECT bool_or(outbox.rule_of(tgargs) ?& '{verbs, watch, numbers, on_oversize}')
                        FROM pg_trigger WHERE (tgrelid, tgfoid) = (t.tgrelid, t.tgfoid)) END
    HAVING count(*) > 0
    UNION ALL
    -- Several lists may share a table, and so a trigger.
    SELECT 'failing', 'capture disabled', NULL, NULL, format('the lists of table %s do not match the triggers on their tables', min(parent::text))
      FROM (SELECT tgconstrrelid::regclass, count(*),
                   bool_and(EXISTS (SELECT FROM pg_trigger AS twin WHERE (twin.tgrelid, twin.tgfoid, twin.tgconstrrelid) = (t.tgrelid, t.tgfoid, 0)))
              FROM pg_trigger AS t WHERE tgfoid = 'outbox.capture_list'::regproc AND tgconstrrelid <> 0 AND tgparentid = 0
             GROUP BY 1) AS found (parent, triggers, sees_truncate)
      FULL JOIN (SELECT target, count(*), count(DISTINCT translate(regexp_replace(name #>> '{}', '.*[.]', ''), '"', ''))
                   FROM outbox.rules, jsonb_path_query(rule, '$.lists.*.table') AS name GROUP BY 1) AS wanted (parent, lists, tables) USING (parent)
     WHERE (sees_truncate AND triggers BETWEEN tables AND lists) IS NOT TRUE
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'subscription not captured', NULL, NULL,
           format('replicated changes make no events in %s of the tracked or adopted tables, such as %s', count(DISTINCT target), min(target::text))
      FROM triggers
     WHERE tgenabled = 'O' AND EXISTS (SELECT FROM subscribed)
       AND (target IN (TABLE subscribed) OR EXISTS (SELECT FROM pg_partition_ancestors(target) WHERE relid IN (TABLE subscribed)))
    HAVING count(*) > 0;
END $$;
COMMENT ON FUNCTION outbox.trigger_problems IS 'Internal. The part of outbox.problems() that concerns triggers that do not fire.';
