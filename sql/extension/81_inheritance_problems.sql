
-- Problems of tables whose rows lie in inheritance children, which get no copy of their parent's triggers.

CREATE OR REPLACE FUNCTION outbox.inheritance_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH captured AS (
        SELECT tgrelid FROM pg_trigger WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc) AND tgtype & 1 = 1
    ), children AS (
        SELECT inhparent AS parent, inhrelid::regclass AS child, relkind
          FROM pg_inherits JOIN pg_class AS c ON c.oid = inhrelid
         WHERE NOT relispartition AND relpersistence <> 't'
    )
    -- A foreign table cannot be tracked, so nothing would end its problem.
    SELECT 'degraded', 'capture disabled', NULL, NULL::smallint,
           format('%s of the inheritance children of tracked or adopted tables, such as %s', count(DISTINCT child), min(child::text))
      FROM children WHERE relkind = 'r' AND parent IN (TABLE captured) AND child NOT IN (TABLE captured)
    HAVING count(*) > 0
    UNION ALL
    (SELECT 'degraded', 'capture disabled', NULL, NULL,
            format('a list of table %s omits the rows in the chunks or inheritance children of table %s',
                   tgconstrrelid::regclass, tgrelid::regclass)
       FROM pg_trigger
      WHERE tgfoid = 'outbox.capture_list'::regproc AND tgconstrrelid <> 0
        AND (tgrelid IN (SELECT parent FROM children) OR outbox.is_hypertable(tgrelid))
      ORDER BY oid LIMIT 1);
END $$;
COMMENT ON FUNCTION outbox.inheritance_problems IS 'Internal. The part of outbox.problems() that concerns inheritance children.';
