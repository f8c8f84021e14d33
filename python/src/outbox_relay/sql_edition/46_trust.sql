-- Trust: a rule runs as the installer, so it may use only the code of that role, its members and superusers.

CREATE OR REPLACE FUNCTION outbox.installer() RETURNS regrole LANGUAGE sql STABLE
RETURN (SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'outbox');

-- The objects whose code can run when these are used, and what keeps the installer from using each, if anything.
-- Planning a query runs the functions in a table's indexes and constraints, which its owner can add at any moment.
CREATE OR REPLACE FUNCTION outbox.reached_objects(classes regclass[], objects oid[])
    RETURNS TABLE (class regclass, object oid, obstacle text)
    LANGUAGE plpgsql STABLE SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY WITH RECURSIVE reached (class, object) AS (
        SELECT * FROM unnest(classes, objects)
        UNION
        SELECT next.* FROM reached, LATERAL (
            SELECT refclassid::regclass, refobjid FROM pg_depend
             WHERE classid = class AND objid = object AND class <> 'pg_class'::regclass AND NOT outbox.is_built_in(object)
            UNION ALL SELECT 'pg_rewrite', oid FROM pg_rewrite WHERE class = 'pg_class'::regclass AND ev_class = object AND ev_type = '1'
            UNION ALL SELECT 'pg_class', inhrelid FROM pg_inherits WHERE class = 'pg_class'::regclass AND inhparent = object
            UNION ALL SELECT 'pg_type', atttypid FROM pg_type AS y JOIN pg_attribute ON attrelid = typrelid AND attnum > 0
                       WHERE class = 'pg_type'::regclass AND y.oid = object) AS next)
    SELECT class, object, pg_describe_object(class, object, 0) || CASE
               WHEN NOT pg_has_role(coalesce(relowner, proowner, typowner), installer.oid, 'MEMBER') THEN ' belongs to another role'
               WHEN relpersistence = 't' THEN ' is temporary'
               WHEN relrowsecurity AND NOT (rolsuper OR rolbypassrls)
                    AND (relforcerowsecurity OR NOT pg_has_role(installer.oid, relowner, 'USAGE')) THEN ' has row security'
               WHEN c.oid = ANY (objects) AND NOT (has_table_privilege(installer.oid, c.oid, 'SELECT')
                                                   AND has_schema_privilege(installer.oid, relnamespace, 'USAGE'))
               THEN ' is not readable for role ' || rolname END
      FROM reached JOIN pg_roles AS installer ON installer.oid = outbox.installer()
      LEFT JOIN LATERAL (SELECT * FROM pg_class WHERE class = 'pg_class'::regclass AND oid = object OFFSET 0) AS c ON true
      LEFT JOIN LATERAL (SELECT proowner FROM pg_proc WHERE class = 'pg_proc'::regclass AND oid = object OFFSET 0) AS p ON true
      LEFT JOIN LATERAL (SELECT typowner FROM pg_type WHERE class = 'pg_type'::regclass AND oid = object OFFSET 0) AS y ON true;
END $$;

CREATE OR REPLACE FUNCTION outbox.obstacle_in(class regclass, objects oid[]) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT min(obstacle) FROM outbox.reached_objects(array_fill(class, ARRAY[cardinality(objects)]), objects));

CREATE OR REPLACE FUNCTION outbox.refuse_obstacle(target regclass, obstacle text) RETURNS text LANGUAGE sql STRICT
RETURN outbox.fail('insufficient_privilege', format('rule of table %s cannot run: %s', target, obstacle),
                   format('A rule runs as role %s. It must be able to read all rows, and uses only the objects of that role, '
                          || 'its members and superusers.', outbox.installer()));

-- PostgreSQL picks a function or an operator by its name at each call. Any role that may create one could add a better match.
CREATE OR REPLACE FUNCTION outbox.rival_of(calls jsonb) RETURNS text LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    names CONSTANT name[] := calls ->> 'names';
    schemas CONSTANT name[] := calls ->> 'schemas';
BEGIN
    RETURN (SELECT pg_describe_object(class, object, 0) || ' belongs to another role' FROM (
                SELECT tableoid, oid, proowner, pronamespace FROM pg_proc WHERE proname = ANY (names)
                UNION ALL SELECT tableoid, oid, oprowner, oprnamespace FROM pg_operator WHERE oprname = ANY (names)
                OFFSET 0) AS named (class, object, owner, schema)
             WHERE CASE WHEN NOT outbox.is_built_in(object)
                        THEN NOT pg_has_role(owner, (SELECT outbox.installer()::oid), 'MEMBER')
                             AND (SELECT nspname FROM pg_namespace WHERE oid = schema) = ANY (schemas) END
             LIMIT 1);
END $$;

-- A user's function may rely on the search path, and so does IS DISTINCT FROM on a type such as citext. Generated code must not
-- run under that path, where other roles may create functions. So such SQL runs by itself, and is planned for each call.
-- "query" has one column, "value", and the inputs $1 and $2.
CREATE OR REPLACE FUNCTION outbox.evaluate(calls jsonb, query text, type anyelement, new_inputs text[], old_inputs text[])
    RETURNS anyelement LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET array_nulls = on SET xmloption = content AS $$
DECLARE
    rival CONSTANT text := outbox.rival_of(calls);
    result record;
BEGIN
    IF rival IS NOT NULL THEN
        RAISE insufficient_privilege USING MESSAGE = 'the SQL of a rule cannot run, because ' || rival,
            HINT = format('The rule could call it as role %s. Drop or rename it, or give it to that role.', outbox.installer());
    END IF;
    PERFORM set_config('search_path', coalesce(calls ->> 'path', 'pg_catalog, pg_temp'), true);
    EXECUTE query INTO result USING new_inputs, old_inputs;
    RETURN result.value;
END $$;

-- The member "calls" of an expression with this parse tree.
CREATE OR REPLACE FUNCTION outbox.calls_in(tree text, path text) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT jsonb_build_object('path', path, 'names', array_agg(DISTINCT name)::text, 'schemas', (array_agg(DISTINCT nspname) || ARRAY(
                   SELECT (parse_ident(m[1]))[1]::name FROM regexp_matches(path, '"(?:[^"]|"")*"|[^ ,]+', 'g') AS m))::text)
          FROM (SELECT proname, pronamespace FROM regexp_matches(tree, ':(?:func|aggfno|winfno)id ([0-9]+)', 'g') AS m
                  JOIN pg_proc ON oid = m[1]::oid
                UNION SELECT oprname, oprnamespace FROM regexp_matches(tree, ':opno ([0-9]+)', 'g') AS m
                  JOIN pg_operator ON oid = m[1]::oid) AS called (name, schema)
          JOIN pg_namespace ON oid = schema);

