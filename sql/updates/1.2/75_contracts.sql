
-- This compiles no rule, so it neither locks a table nor fails on a broken rule.
CREATE FUNCTION outbox.captured_types_of(tracked regclass) RETURNS TABLE (entity text, prefix text, contract text, operation text, event_type text)
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH rules AS MATERIALIZED (SELECT rule, relname::text FROM outbox.rules JOIN pg_class ON oid = target WHERE target = tracked)
    SELECT DISTINCT entity COLLATE "default", prefix COLLATE "default", lower(rule ->> 'contract'), operation, start || '.' || verb COLLATE "default"
      FROM rules, coalesce(rule ->> 'entity', relname) AS entity, coalesce(rule ->> 'prefix', entity) AS prefix,
           jsonb_each_text('{"insert": "created", "update": "updated", "delete": "deleted", "truncate": "truncated", "snapshot": "snapshot"}'
                           || CASE jsonb_typeof(rule -> 'verbs') WHEN 'object' THEN rule -> 'verbs' ELSE '{}' END) AS v (operation, verb),
           LATERAL (SELECT prefix UNION
                    SELECT m[1] FROM regexp_matches(rule ->> 'variant', $re$\m(?:select|then|else)\s+'([^']+)'$re$, 'gi') AS m
                     WHERE operation <> 'truncate') AS p (start)
     WHERE verb IS NOT NULL AND rule IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.captured_types_of IS 'Returns the event types of a tracked table, including the constant results of a variant.';
REVOKE ALL ON FUNCTION outbox.captured_types_of FROM PUBLIC;

CREATE OR REPLACE FUNCTION outbox.captured_types() RETURNS TABLE (target regclass, entity text, prefix text, contract text, operation text, event_type text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM (SELECT DISTINCT target FROM outbox.rules) AS tracked, outbox.captured_types_of(target)
$$;
COMMENT ON FUNCTION outbox.captured_types IS 'Returns the event types of all tracked tables.';

-- The library reads the error's CONSTRAINT: while a transaction has only dropped NOT NULL, rows without nulls can be captured.
CREATE OR REPLACE FUNCTION outbox.record_contract(tracked regclass) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    table_name CONSTANT text := tracked;
    old outbox.schema_history;
    new outbox.schema_history;
    baseline outbox.schema_history;
    own_xid CONSTANT bigint := pg_current_xact_id()::text;
    is_net_compatible boolean := false;
    level text;
    problem text;
    only_nullability boolean;
BEGIN
    SELECT prefix, contract, jsonb_object_agg(event_type, operation ORDER BY operation = 'truncate', operation), outbox.payload_schema(tracked)
      INTO new.name, level, new.event_types, new.schema FROM outbox.captured_types_of(tracked) GROUP BY 1, 2;
    -- The other rules are read only if another table has had the prefix.
    IF EXISTS (SELECT FROM outbox.schema_history WHERE source = 'rule' AND name = new.name AND target <> table_name) THEN
        SELECT target INTO problem FROM outbox.captured_types() WHERE prefix = new.name AND target <> tracked AND contract IS NOT NULL;
        IF FOUND THEN
            RAISE duplicate_object USING MESSAGE = format('table %s already has a contract for the prefix "%s"', problem, new.name),
                  HINT = 'Give each table with a contract its own "prefix".';
        END IF;
    END IF;
    SELECT * INTO old FROM outbox.schema_history WHERE source = 'rule' AND (name = new.name OR target = table_name)
     ORDER BY created_at DESC LIMIT 1;
    IF (old.schema, old.event_types) = (new.schema, new.event_types) THEN
        UPDATE outbox.schema_history SET target = table_name WHERE source = 'rule' AND name = new.name AND target <> table_name;
        RETURN;
    END IF;
    -- It is enough to be compatible with the newest version from before this transaction, so an added column can still be hidden.
    FOR baseline IN
        SELECT h.* FROM outbox.schema_history AS h,
               LATERAL (SELECT (h.xmin::text::bigint - own_xid) & 4294967295) AS x (distance)
         WHERE source = 'rule' AND (name = new.name OR target = table_name) AND level = 'compatible'
           AND CASE WHEN created_at < transaction_timestamp() OR distance >= 2147483648 THEN true
                    ELSE pg_xact_status((own_xid + distance)::text::xid8) <> 'in progress' END
         ORDER BY created_at DESC LIMIT 1
    LOOP
        is_net_compatible := new.event_types ?& ARRAY(SELECT jsonb_object_keys(baseline.event_types))
                             AND NOT EXISTS (SELECT FROM outbox.breaking_changes(baseline.schema, new.schema));
    END LOOP;
    IF level = 'compatible' AND old.version IS NOT NULL AND NOT is_net_compatible THEN
        WITH changes AS (SELECT outbox.breaking_changes(old.schema, new.schema) AS change UNION ALL
                         SELECT format('event type %s is removed', type) FROM jsonb_object_keys(old.event_types) AS type WHERE NOT new.event_types ? type)
        SELECT string_agg(change, '; '), bool_and(change LIKE '% becomes nullable') INTO problem, only_nullability FROM changes
         WHERE NOT EXISTS (SELECT FROM changes AS same WHERE same.change = 'data' || substring(changes.change FROM '^previous_attributes(.*)'));
    END IF;
    IF problem IS NOT NULL THEN
        RAISE dependent_objects_still_exist USING MESSAGE = format('this change would break consumers of table %s: %s', tracked, problem),
              CONSTRAINT = CASE WHEN only_nullability THEN 'not null' ELSE 'contract' END,
              HINT = 'Once consumers are ready, set "contract" to "versioned" with outbox.alter_rule(), make the change, and set it back.';
    END IF;
    INSERT INTO outbox.schema_history
    SELECT 'rule', new.name, coalesce(max(version), 0) + 1, table_name, new.event_types, new.schema, greatest(clock_timestamp(), old.created_at + '1 us')
      FROM outbox.schema_history WHERE source = 'rule' AND name = new.name;
END
$$;
