-- outbox.track(), alter_rule(), untrack() and the view outbox.rules. The functions are for the installer and its members.

-- Default privileges, such as Supabase's, open a new object to other roles, which could then read or forge events.
CREATE OR REPLACE FUNCTION outbox.revoke_defaults(object text, acl aclitem[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('REVOKE ALL ON %s FROM PUBLIC%s', object,
                   (SELECT string_agg(DISTINCT ', ' || grantee::regrole::text, '')
                      FROM aclexplode(acl) WHERE grantee NOT IN (0, outbox.installer()::oid)));
END $$;

CREATE OR REPLACE FUNCTION outbox.check_kind(target regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    class CONSTANT pg_class := (SELECT c FROM pg_class AS c WHERE oid = target);
BEGIN
    IF class.oid IS NULL THEN
        RAISE undefined_table USING MESSAGE = format('there is no table with OID %s', target::oid),
            HINT = 'Give the table''s name.';
    ELSIF class.relkind NOT IN ('r', 'p') OR class.relpersistence = 't'
          OR class.relnamespace IN ('outbox'::regnamespace, 'pg_catalog'::regnamespace) THEN
        RAISE wrong_object_type USING MESSAGE = format('changes of relation %s cannot be captured', target),
            HINT = 'Track an ordinary or partitioned table of the application, which is not temporary.';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION outbox.check_target(target regclass) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.check_kind(target);
    IF EXISTS (SELECT FROM pg_partition_ancestors(target) WHERE relid <> target AND outbox.function_of(relid) IS NOT NULL) THEN
        RAISE wrong_object_type USING MESSAGE = format('table %s is tracked through its partitioned table', target),
            HINT = 'Call the function for the partitioned table that is tracked.';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION outbox.is_visible(target regclass) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT has_schema_privilege(outbox.installer()::oid, relnamespace, 'USAGE') FROM pg_class WHERE oid = target);

-- CREATE TRIGGER simplifies the expressions of a partition key, which can run their functions as the caller.
CREATE OR REPLACE FUNCTION outbox.has_untrusted_partition_key(target regclass) RETURNS boolean LANGUAGE sql
RETURN EXISTS (
    SELECT FROM pg_partition_tree(target) JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = relid
      LEFT JOIN pg_operator AS o ON refclassid = 'pg_operator'::regclass AND o.oid = refobjid
      JOIN pg_proc AS p ON p.oid = CASE refclassid WHEN 'pg_proc'::regclass THEN refobjid ELSE oprcode::oid END
     WHERE NOT pg_has_role(proowner, outbox.installer()::oid, 'MEMBER'));

CREATE OR REPLACE FUNCTION outbox.check_privileges(target regclass) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF outbox.has_untrusted_partition_key(target) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('a partition key of table %s uses a function of another role', target),
            HINT = format('That function would run with your privileges. If you trust it, give it to role %s.', outbox.installer());
    ELSIF NOT outbox.is_visible(target) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %s cannot see the columns of table %s', outbox.installer(), target),
            HINT = 'The trigger runs as that role. Grant it USAGE on the table''s schema.';
    END IF;
END $$;

-- A partition's own rule, a renamed trigger, or one that calls outbox_capture() would make each event twice.
CREATE OR REPLACE FUNCTION outbox.refuse_other_triggers(target regclass) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.fail('duplicate_object',
                        format('table %s has a trigger "%s" that conflicts with capture', tgrelid::regclass, tgname),
                        'Untrack that table or drop the trigger, in the same transaction as this call.')
       FROM pg_trigger JOIN pg_proc AS p ON p.oid = tgfoid,
            LATERAL (VALUES (pronamespace = 'outbox'::regnamespace AND proname ^@ 'capture_',
                             tgname IN ('!outbox_capture', '!outbox_capture_truncate')))
                AS t(has_our_function, has_our_name)
      WHERE tgrelid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_tree(target)) || target::oid) AND tgparentid = 0
        AND (proname = 'outbox_capture' OR has_our_function <> has_our_name OR has_our_function AND tgrelid <> target);
END $$;

CREATE OR REPLACE FUNCTION outbox.advise(target regclass, t outbox.tracking, old_rule jsonb, call jsonb) RETURNS void
    LANGUAGE plpgsql AS $$
DECLARE
    exposed CONSTANT text[] := outbox.exposed_columns(t, old_rule, call);
BEGIN
    PERFORM outbox.note_hidden_columns(target, t.rule, old_rule);
    IF exposed <> '{}' THEN
        RAISE WARNING 'new rule of table % publishes previously hidden columns: %', target, to_jsonb(exposed) USING
            HINT = 'Name them in "exclude" to keep them hidden.';
    END IF;
    IF EXISTS (SELECT FROM pg_inherits JOIN pg_class ON oid = inhrelid
                WHERE inhparent = target AND NOT relispartition AND outbox.function_of(inhrelid) IS NULL) THEN
        RAISE WARNING 'inheritance children of table % make no events', target USING HINT = 'Track each child.';
    END IF;
    IF EXISTS (SELECT FROM unnest(t.columns) WHERE NOT has_sequence_privilege(
                   outbox.installer()::oid, pg_get_serial_sequence(target::text, name), 'SELECT, USAGE')) THEN
        RAISE WARNING 'lastval() will not return the ID of a new row of table %', target USING
            HINT = format('Grant SELECT on the table''s sequence to role %s.', outbox.installer());
    END IF;
END $$;

-- The trigger functions that no trigger calls. DROP TABLE leaves one behind, and then "target" is null. Otherwise "target" is a
-- table that has lost both triggers, or has replaced the tracked one: the function's name is a digest of that table's name.
CREATE OR REPLACE FUNCTION outbox.unused_functions() RETURNS TABLE (function regprocedure, target regclass)
    LANGUAGE sql SET jit = off SET quote_all_identifiers = off AS $$
    WITH unused AS MATERIALIZED (
        SELECT oid, proname, (outbox.stored_tracking(oid)).table_identity
          FROM pg_proc AS p WHERE pronamespace = 'outbox'::regnamespace AND proname ~ '^capture_[0-9a-f]{12}$'
           AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = p.oid)
    ), untracked AS MATERIALIZED (
        SELECT oid, 'capture_' || left(outbox.digest(oid::regclass::text), 12) AS function_name FROM pg_class
         WHERE EXISTS (TABLE unused) AND relkind IN ('r', 'p')
           AND oid NOT IN (SELECT tgrelid FROM outbox.capture_triggers())
    )
    SELECT unused.oid, coalesce(same.oid, namesake.oid) FROM unused
      LEFT JOIN untracked AS same ON same.oid::text = split_part(table_identity, '/', 2)
                                 AND table_identity = outbox.identity_of(same.oid)
      LEFT JOIN untracked AS namesake ON namesake.function_name = proname
$$;

-- Unlike DROP TRIGGER, this also works on another role's table.
CREATE OR REPLACE FUNCTION outbox.drop_functions(function regprocedure) RETURNS void
    LANGUAGE plpgsql SET client_min_messages = warning AS $$
BEGIN
    EXECUTE format('DROP FUNCTION IF EXISTS %s CASCADE', array_to_string(function || ARRAY(SELECT outbox.siblings_of(
        (pg_identify_object_as_address('pg_proc'::regclass, function, 0)).object_names[2])), ', '));
END $$;

-- A function whose table has lost its triggers is the only sign of that, so it stays until the table is "settled": tracked or
-- untracked again. The locks of a transaction are limited, so one call drops only some. An installed one may lack the argument.
IF to_regprocedure('outbox.drop_unused_functions()') IS NOT NULL THEN
    DROP FUNCTION outbox.drop_unused_functions();
END IF;
CREATE OR REPLACE FUNCTION outbox.drop_unused_functions(settled regclass DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    unused regprocedure;
BEGIN
    FOR unused IN SELECT function FROM outbox.unused_functions() WHERE target IS NULL OR target = settled ORDER BY target LIMIT 20 LOOP
        IF pg_try_advisory_xact_lock(outbox.lock_key(unused)) AND pg_get_function_result(unused) IS NOT NULL THEN
            PERFORM outbox.drop_functions(unused);
        END IF;
    END LOOP;
END $$;

-- The same migrations give the same name in every database. It is taken if a renamed table still has it.
CREATE OR REPLACE FUNCTION outbox.new_function_name(target regclass) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    name text := target::text;
BEGIN
    LOOP
        name := 'capture_' || left(outbox.digest(name), 12);
        EXIT WHEN to_regproc('outbox.' || name) IS NULL;
    END LOOP;
    RETURN name;
END $$;

CREATE OR REPLACE FUNCTION outbox.restrict_function(target regclass, function regprocedure) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('ALTER FUNCTION %s OWNER TO %s', function, outbox.installer());
    PERFORM outbox.revoke_defaults(format('FUNCTION %s', function), proacl) FROM pg_proc WHERE oid = function;
    -- A new partition gets its copy of the trigger only if its creator may execute the function.
    IF (SELECT relkind = 'p' FROM pg_class WHERE oid = target) THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', function, (SELECT relowner::regrole FROM pg_class WHERE oid = target));
    END IF;
END $$;

-- The commands for the triggers that the table lacks. Replacing an intact one would reset ENABLE ALWAYS.
-- Triggers fire in the order of their names, so the "!" puts an event before those that other triggers cause.
CREATE OR REPLACE FUNCTION outbox.missing_triggers(target regclass, function_name text, enables boolean) RETURNS text[] LANGUAGE sql
RETURN ARRAY(
    SELECT format('CREATE OR REPLACE TRIGGER %I AFTER %s ON %s FOR EACH %s EXECUTE FUNCTION outbox.%I()',
                  name, events, target, level, function_name)
      FROM (VALUES ('!outbox_capture', 'INSERT OR UPDATE OR DELETE', 'ROW'),
                   ('!outbox_capture_truncate', 'TRUNCATE', 'STATEMENT')) AS wanted(name, events, level)
     WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = target AND tgname = name AND (tgenabled <> 'D' OR NOT enables)
                                                AND tgfoid = to_regproc('outbox.' || function_name)));

CREATE OR REPLACE FUNCTION outbox.refuse_untracked(target regclass) RETURNS text LANGUAGE sql
RETURN outbox.fail('undefined_object', format('table %s is not tracked', target),
                   'The view outbox.rules lists the tracked tables.');

-- The tracked tables that have had this table's name.
CREATE OR REPLACE FUNCTION outbox.namesakes_of(copy regclass) RETURNS SETOF regclass LANGUAGE sql SET jit = off AS $$
    SELECT target FROM outbox.row_triggers() JOIN pg_proc ON oid = function, format('%I.%I', VARIADIC outbox.name_of(copy)) AS table_name
     WHERE CASE WHEN strpos(prosrc, to_json(table_name)::text) > 0 OR table_name !~ '^[a-z0-9_.]+$'
                THEN table_name = ANY ((outbox.stored_tracking(function)).table_names) END
$$;

-- The rule of an untracked table that has lost its triggers, or has replaced a tracked one. A tool that resets a database drops
-- the tables and replays the migrations, whose first rule may be a weaker one. So an empty successor of a dropped table has none.
CREATE OR REPLACE FUNCTION outbox.former_rule(untracked regclass) RETURNS jsonb LANGUAGE sql
RETURN coalesce(
    (SELECT CASE WHEN t.table_identity = outbox.identity_of(target) THEN (outbox.follow_migrations(t, target)).rule
                 WHEN pg_relation_size(target) > 0 OR EXISTS (SELECT FROM pg_partition_tree(target) WHERE pg_relation_size(relid) > 0)
                 THEN t.rule END
       FROM outbox.unused_functions(), outbox.stored_tracking(function) AS t WHERE target = untracked LIMIT 1),
    (SELECT (outbox.stored_tracking(outbox.function_of(original))).rule FROM outbox.namesakes_of(untracked) AS original LIMIT 1));

-- What the tracking would be with this rule, or with these changes to the current one.
CREATE OR REPLACE FUNCTION outbox.tracking_with(target regclass, given jsonb, merges boolean, former_rule jsonb)
    RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    was CONSTANT outbox.tracking := outbox.tracking_of(target);
    old_rule CONSTANT jsonb := coalesce(was.rule, former_rule);
    t outbox.tracking;
BEGIN
    IF merges AND outbox.function_of(target) IS NULL THEN
        PERFORM outbox.refuse_untracked(target);
    ELSIF merges AND was IS NULL THEN
        PERFORM outbox.report_lost_rule(target);
    END IF;
    t.function_name := CASE WHEN outbox.has_own_function(target)
                            THEN (pg_identify_object_as_address('pg_proc'::regclass, outbox.function_of(target), 0)).object_names[2]
                            ELSE outbox.new_function_name(target) END;
    t.table_identity := outbox.identity_of(target);
    t.columns := outbox.columns_of(target);
    t.layout := outbox.layout_of(target, t.columns);
    t.rule := outbox.parse_rule(target, CASE WHEN merges THEN outbox.merged_rule(was.rule, given) ELSE given END, t.columns);
    t.rule := outbox.with_safe_defaults(target, t, given, old_rule);
    t.table_names := was.table_names;
    t := outbox.with_new_dependencies(outbox.with_table_facts(t, target), target, was);
    PERFORM outbox.refuse_lost_protection(target, t, given, old_rule);
    t.vacated_masks := was.vacated_masks;
    t.vacated_names := coalesce(was.vacated_names, '{}');
    t.former_names := coalesce(was.former_names, '{}');
    t.warning := CASE WHEN merges AND given = '{}' THEN was.warning END;
    RETURN t;
END $$;

CREATE OR REPLACE FUNCTION outbox.lock_out_writers(target regclass, t outbox.tracking) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
                   array_to_string(target || ARRAY(SELECT DISTINCT items FROM outbox.list_triggers(t) ORDER BY 1), ', '));
END $$;

-- Marks the columns of the table and of those that its rule reads, and returns the tracking with those marks.
CREATE OR REPLACE FUNCTION outbox.with_marks(t outbox.tracking, target regclass) RETURNS outbox.tracking LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.try_to_alter(oid, outbox.missing_marks(oid, outbox.columns_of(oid)))
       FROM pg_class WHERE oid IN (SELECT unnest(outbox.relations_of(t) || target::oid))
        AND relkind IN ('r', 'p') AND NOT outbox.is_built_in(oid);
    t.columns := outbox.columns_of(target);
    RETURN CASE WHEN t.reads IS NULL THEN t ELSE outbox.with_new_dependencies(t, target, t) END;
END $$;

CREATE OR REPLACE FUNCTION outbox.install_rule(target regclass, t outbox.tracking, enables boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.write_function(target, t);
    PERFORM outbox.restrict_function(target, function)
       FROM (SELECT to_regprocedure(format('outbox.%I()', t.function_name))
             UNION SELECT outbox.siblings_of(t.function_name)) AS f (function);
    EXECUTE array_to_string(outbox.missing_triggers(target, t.function_name, enables) || outbox.list_commands(t, enables), ';');
    EXECUTE (SELECT coalesce('DROP FUNCTION ' || string_agg(function::text, ', '), '') FROM outbox.siblings_of(t.function_name) AS function
              WHERE CASE WHEN function::text ^@ 'outbox.lists' THEN t.lists IS NULL ELSE NOT outbox.has_reader(t) END);
END $$;

CREATE OR REPLACE FUNCTION outbox.set_rule(target regclass, given jsonb, merges boolean) RETURNS jsonb
    LANGUAGE plpgsql SET jit = off SET quote_all_identifiers = off AS $$
DECLARE
    former_rule jsonb;
    t outbox.tracking;
BEGIN
    IF target IS NULL OR given IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'arguments must not be null', HINT = 'Pass a table and a JSON object.';
    ELSIF jsonb_typeof(given) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a rule must be a JSON object',
            HINT = 'An example is {"exclude": ["secret"]}.';
    ELSIF EXISTS (SELECT FROM jsonb_path_query(given, 'strict $.**') OFFSET 10000) OR outbox.is_longer(given, 8 * 1024 * 1024) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the rule has more than 10000 values or 8 MB', HINT = 'Shorten its lists.';
    END IF;
    PERFORM outbox.check_target(target), outbox.check_privileges(target), outbox.refuse_other_triggers(target), outbox.flush();
    IF outbox.function_of(target) IS NULL THEN
        former_rule := outbox.former_rule(target);
    END IF;
    PERFORM outbox.drop_unused_functions(target);
    t := outbox.tracking_with(target, given, merges, former_rule);
    PERFORM outbox.refuse_unsupported_keys(target, t.rule);
    IF t = outbox.stored_tracking(outbox.function_of(target)) AND outbox.missing_marks(target, t.columns) = '{}'
       AND outbox.missing_triggers(target, t.function_name, NOT merges) || outbox.list_commands(t, NOT merges) = '{}' THEN
        RETURN t.rule;
    END IF;

    -- The lock keeps out writers, which could store the old rule again. Until it is held, the table or its rule can change.
    PERFORM outbox.lock_out_writers(target, t);
    PERFORM outbox.check_privileges(target);
    t := outbox.tracking_with(target, given, merges, former_rule);
    PERFORM outbox.advise(target, t, (outbox.tracking_of(target)).rule, given);
    PERFORM outbox.install_rule(target, outbox.with_marks(t, target), enables => NOT merges);
    RETURN t.rule;
END $$;

CREATE OR REPLACE FUNCTION outbox.track(target regclass, rule jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE sql SET search_path = pg_catalog, pg_temp
RETURN outbox.set_rule(target, rule, merges => false);
COMMENT ON FUNCTION outbox.track IS 'Starts capturing a table, or replaces its rule. Returns the rule with its defaults filled in.';

CREATE OR REPLACE FUNCTION outbox.alter_rule(target regclass, changes jsonb) RETURNS jsonb
    LANGUAGE sql SET search_path = pg_catalog, pg_temp
RETURN outbox.set_rule(target, changes, merges => true);
COMMENT ON FUNCTION outbox.alter_rule IS 'Changes the given keys of a table''s rule, keeps the others, and returns the new rule.';

-- Ends the report that this untracked table has replaced a tracked one. Returns false if there was none.
CREATE OR REPLACE FUNCTION outbox.release_table_name(copy regclass) RETURNS boolean LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    table_name CONSTANT text := format('%I.%I', VARIADIC outbox.name_of(copy));
    original regclass;
    t outbox.tracking;
BEGIN
    FOR original IN SELECT outbox.namesakes_of(copy) LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', original);
        t := outbox.tracking_of(original);
        t.table_names := array_remove(t.table_names, table_name);
        PERFORM outbox.write_function(original, t);
    END LOOP;
    RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION outbox.untrack(target regclass, if_exists boolean DEFAULT false) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
BEGIN
    IF target IS NULL OR if_exists IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'arguments must not be null', HINT = 'Pass a table.';
    END IF;
    PERFORM outbox.check_target(target), outbox.flush();
    IF outbox.has_own_function(target) THEN
        -- Writers lock the table first, so this must too. Those that it waits for may still have to read it at their commit.
        PERFORM outbox.lock_out_writers(target, outbox.stored_tracking(outbox.function_of(target)));
        PERFORM outbox.drop_functions(outbox.function_of(target));
    ELSIF EXISTS (SELECT FROM outbox.capture_triggers() WHERE tgrelid = target) THEN
        EXECUTE format('DROP TRIGGER IF EXISTS "!outbox_capture" ON %1$s;
                        DROP TRIGGER IF EXISTS "!outbox_capture_truncate" ON %1$s', target);
    ELSIF NOT outbox.release_table_name(target) AND NOT if_exists
          AND NOT EXISTS (SELECT FROM outbox.unused_functions() AS u WHERE u.target = untrack.target) THEN
        PERFORM outbox.refuse_untracked(target);
    END IF;
    PERFORM outbox.drop_unused_functions(target), outbox.remove_marks(target);
END $$;
COMMENT ON FUNCTION outbox.untrack IS 'Stops capturing a table. Existing events are still pulled.';

CREATE OR REPLACE FUNCTION outbox.rule_of(target regclass) RETURNS jsonb
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
RETURN (CASE WHEN outbox.is_visible(target) THEN outbox.tracking_of(target)
             ELSE outbox.stored_tracking(outbox.function_of(target)) END).rule;

-- It does not use row_triggers(), so that a reader needs the same grants as with the extension.
CREATE OR REPLACE VIEW outbox.rules AS
    SELECT tgrelid::regclass AS target, tgname AS trigger_name,
           CASE tgenabled WHEN 'O' THEN 'origin' WHEN 'R' THEN 'replica' WHEN 'A' THEN 'always' ELSE 'disabled' END AS enabled,
           outbox.rule_of(tgrelid) AS rule,
           ARRAY(SELECT jsonb_array_elements_text(outbox.rule_of(tgrelid) -> 'hidden')) AS hidden
      FROM pg_trigger JOIN pg_proc AS p ON p.oid = tgfoid
     WHERE pronamespace = 'outbox'::regnamespace AND proname ^@ 'capture_' AND (tgtype & 1) = 1 AND tgparentid = 0;
COMMENT ON VIEW outbox.rules IS 'The tracked tables, their rules, and the columns that are hidden because they may hold a secret.';

