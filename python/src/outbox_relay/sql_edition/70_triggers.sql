-- Trigger functions: each tracked table has its own, with its statements written out, so that a row reads no catalog.
--
-- The function first checks that the table still has the columns that it was written for. If not, it hands the row to
-- capture_dynamically(), which also regenerates the function.
--
-- The function's source is the only place that stores the tracking. A row of a table would be missing from a dump of the
-- schema, and could be outdated in a writer's snapshot. pg_get_functiondef() ignores snapshots.
--
-- Migration tools strip the comments of this script and of dumps, and change their whitespace. So the tracking is a string
-- constant, and nothing else may depend on either.

-- The triggers that call the function of a rule, also their copies on partitions. Those of lists call another one.
CREATE OR REPLACE FUNCTION outbox.capture_triggers() RETURNS SETOF pg_trigger LANGUAGE sql STABLE AS $$
    SELECT t.* FROM pg_trigger AS t JOIN pg_proc AS p ON p.oid = tgfoid
     WHERE pronamespace = 'outbox'::regnamespace AND proname ^@ 'capture_'
$$;

-- The row triggers of outbox.track(), without their copies on partitions.
CREATE OR REPLACE FUNCTION outbox.row_triggers() RETURNS TABLE (target regclass, name name, mode "char", function regprocedure)
    LANGUAGE sql STABLE AS $$
    SELECT tgrelid::regclass, tgname, tgenabled, tgfoid::regprocedure FROM outbox.capture_triggers()
     WHERE (tgtype & 1) = 1 AND tgparentid = 0
$$;

-- row_triggers() would read the triggers of all tables.
CREATE OR REPLACE FUNCTION outbox.function_of(tracked regclass) RETURNS regprocedure LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT tgfoid FROM pg_trigger WHERE tgrelid = tracked AND (tgtype & 1) = 1 AND tgparentid = 0
               AND (SELECT pronamespace = 'outbox'::regnamespace AND proname ^@ 'capture_' FROM pg_proc WHERE oid = tgfoid) LIMIT 1);
END $$;

-- A tool that clones a table with its triggers makes two tables share a function. Neither of them may then rewrite it.
CREATE OR REPLACE FUNCTION outbox.has_own_function(target regclass) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT count(DISTINCT tgrelid) = 1 FROM pg_depend JOIN pg_trigger AS t ON classid = 'pg_trigger'::regclass AND t.oid = objid
         WHERE refclassid = 'pg_proc'::regclass AND refobjid = (SELECT outbox.function_of(target)) AND tgparentid = 0);

-- An installed function may have its tracking in a comment, which ends with the line. If a tool has stripped that, the result
-- is null. The label counts only before the first TG_RELID, because a later one is part of a column's name.
CREATE OR REPLACE FUNCTION outbox.stored_tracking(function regprocedure) RETURNS outbox.tracking
    LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    source CONSTANT text := pg_get_functiondef(function);
    label_at CONSTANT int := strpos(source, 'Tracking:');
    rest CONSTANT text := substr(source, label_at + length('Tracking:'));
BEGIN
    IF label_at NOT BETWEEN 1 AND strpos(source, 'TG_RELID') THEN
        RETURN NULL;
    END IF;
    RETURN jsonb_populate_record(NULL::outbox.tracking,
                                 split_part(rest, CASE WHEN rest ^@ '{' THEN chr(39) ELSE chr(10) END, 1)::jsonb);
END $$;

-- For a table whose function has no tracking. Nothing tells which of its columns are hidden, so a write cannot go on.
CREATE OR REPLACE FUNCTION outbox.report_lost_rule(target regclass, is_error boolean DEFAULT true) RETURNS void
    LANGUAGE plpgsql AS $$
DECLARE
    problem CONSTANT text := format('table %s has lost its rule', target);
    cause CONSTANT text := 'The rule was in an SQL comment of the trigger function, and a tool has removed that comment.';
    advice CONSTANT text := format('Pass the whole rule to outbox.track(%L, ...) again.', target);
BEGIN
    IF is_error THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = problem, DETAIL = cause, HINT = advice;
    END IF;
    RAISE WARNING USING MESSAGE = problem, DETAIL = cause || ' Its writes fail once it is altered.', HINT = advice;
END $$;

-- Null if the table is not tracked, or has lost its rule.
CREATE OR REPLACE FUNCTION outbox.tracking_of(target regclass) RETURNS outbox.tracking LANGUAGE sql
RETURN outbox.follow_migrations(outbox.stored_tracking(outbox.function_of(target)), target);

-- Once per transaction and table, or a bulk write would flood the log.
CREATE OR REPLACE FUNCTION outbox.warn_of_guess(target regclass, warning text) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
    flag CONSTANT text := 'outbox.warned_of_' || target::oid;
BEGIN
    IF current_setting(flag, true) = warning THEN
        RETURN;
    END IF;
    PERFORM set_config(flag, warning, true);
    RAISE WARNING 'rule of table % could not follow a migration', target USING DETAIL = warning,
        HINT = 'Check it in outbox.rules. Set it again with outbox.track(), or with Track in a new Django migration. '
               || 'If it leaves out columns, name each in "exclude" or "include".';
END $$;

-- PL/pgSQL initializes the expression of an assignment once per transaction, and those of an INSERT for each row.
CREATE OR REPLACE FUNCTION outbox.event_sql(operation text, t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN format($$
        event_type := %s;
        IF event_type IS NOT NULL THEN
            id := outbox.next_id();
            event_id := outbox.new_event_id();%s;
        END IF;$$,
    outbox.event_type_sql(operation, 'OLD', 'NEW', t), outbox.insert_sql(operation, 'OLD', 'NEW', 'id, event_id, event_type', t));

-- The call that takes the place of event_sql(), for a rule that has a fault or needs row versions. Null for any other.
-- "rows" is the SQL for the old and the new row as whole values.
CREATE OR REPLACE FUNCTION outbox.call_sql(operation text, old_row text, new_row text, rows text, t outbox.tracking) RETURNS text
    LANGUAGE sql STABLE
RETURN CASE WHEN t.fault IS NOT NULL THEN format('outbox.skips(%L, %L, %L)', outbox.shape_of(t), operation, t.fault)
            WHEN outbox.captures_nothing(t.rule) OR NOT (outbox.has_reader(t) OR outbox.coalesces(t.rule)) THEN NULL
            WHEN operation = 'INSERT' THEN outbox.versions_sql(NULL, new_row, t)
            WHEN operation = 'DELETE' THEN outbox.versions_sql(old_row, NULL, t)
            ELSE format('CASE WHEN record_image_ne(%s) THEN %s END', rows, outbox.versions_sql(old_row, new_row, t)) END;

-- What follows the word IF.
CREATE OR REPLACE FUNCTION outbox.branches_sql(t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN coalesce(
    (SELECT string_agg(' TG_OP = ' || quote_literal(operation) || E' THEN\n        ignored := '
                       || outbox.call_sql(operation, 'OLD', 'NEW', 'OLD, NEW', t) || ';', E'\n    ELSIF')
       FROM unnest('{INSERT, DELETE, UPDATE}'::text[]) AS operation),
    format($$ TG_OP = 'INSERT' THEN%1$s
    ELSIF TG_OP = 'DELETE' THEN%2$s
    ELSIF (%3$s) THEN%5$s%1$s
    ELSE%4$s$$,
    outbox.event_sql('INSERT', t), outbox.event_sql('DELETE', t), outbox.is_replacement_sql('OLD', 'NEW', t),
    outbox.event_sql('UPDATE', t), outbox.event_sql('LEAVE', t)));

-- Each setting costs a plain rule over 1%, so only a trigger function that may show money or an interval has those for them. If a
-- statement has just generated that function, it still has the former settings, and its rows take the dynamic way.
CREATE OR REPLACE FUNCTION outbox.needs_rare_settings(t outbox.tracking) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (
    SELECT FROM (SELECT t.expressions, t.columns UNION ALL SELECT (list).expressions, (list).columns FROM outbox.lists_of(t))
                    AS tables (expressions, columns), unnest(columns)
     WHERE (expressions -> 'condition')::text ~ 'money|interval|calls'
        OR base_type = ANY ('{money, money[], interval, interval[]}'::regtype[]::oid[])
        OR NOT outbox.is_built_in(base_type) AND NOT EXISTS (
               SELECT FROM pg_type AS whole JOIN pg_type AS scalar ON scalar.oid = coalesce(nullif(whole.typelem, 0), whole.oid)
                WHERE whole.oid = base_type AND scalar.typtype = 'e'));

CREATE OR REPLACE FUNCTION outbox.rare_settings() RETURNS text LANGUAGE sql IMMUTABLE
RETURN $$ SET lc_monetary = 'C' SET IntervalStyle = 'postgres'$$;

CREATE OR REPLACE FUNCTION outbox.trigger_options(t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN concat('trigger SECURITY DEFINER', CASE WHEN outbox.needs_rare_settings(t) THEN outbox.rare_settings() END);

CREATE OR REPLACE FUNCTION outbox.reads_sql(t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT string_agg(format('%L::regclass', relation), ', ') FROM unnest(t.reads) AS relation);

-- The tracked table is one of the reads. A rule without any has it locked while its function is written.
CREATE OR REPLACE FUNCTION outbox.has_traits_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN CASE WHEN t.reads IS NOT NULL THEN format('outbox.has_traits(%L, true, %s)', t.traits_of_reads, outbox.reads_sql(t))
            ELSE (SELECT format('outbox.has_traits(%L, false, %L::regclass)', outbox.traits_of(ARRAY[target], is_read => false), target)
                    FROM CAST(split_part(t.table_identity, '/', 2) AS oid) AS target) END;

CREATE OR REPLACE FUNCTION outbox.is_current_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN format('(%s%s)', outbox.has_traits_sql(t), CASE WHEN outbox.needs_rare_settings(t)
    THEN $$ AND current_setting('lc_monetary') = 'C' AND current_setting('IntervalStyle') = 'postgres'$$ END);

-- A rule that coalesces reads its tables only at the commit. Their locks would then come in the opposite order of a migration that
-- alters the parent and its list, so the first change takes them.
CREATE OR REPLACE FUNCTION outbox.lock_reads_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN (SELECT format($$
    IF current_setting('outbox.locked', true) IS DISTINCT FROM %1$L THEN
        LOCK TABLE %2$s IN ACCESS SHARE MODE;
        ignored := set_config('outbox.locked', %1$L, true);
    END IF;$$, t.function_name, string_agg('ONLY ' || oid::regclass::text, ', ' ORDER BY oid))
          FROM pg_class
         WHERE oid = ANY (outbox.relations_of(t) || CASE WHEN t.lists IS NOT NULL THEN outbox.table_with(t.table_identity)::oid END)
           AND relkind IN ('r', 'p') AND outbox.coalesces(t.rule) AND t.fault IS NULL HAVING count(*) > 0);

-- PL/pgSQL resolves NEW.column only when it reaches the statement, so the branches may name columns that are gone.
-- The tracking stands in the branch of TRUNCATE, where it costs a row nothing.
-- Its apostrophes are JSON escapes, so that the next one ends it.
CREATE OR REPLACE FUNCTION outbox.body_sql(target regclass, t outbox.tracking) RETURNS text LANGUAGE sql
RETURN format($$
-- Generated by outbox.track(), which keeps the rule in the constant after the first PERFORM.
#variable_conflict use_variable
DECLARE
    id bigint;
    event_id uuid;
    event_type text;
    statements jsonb;
    ignored text;
BEGIN
    IF TG_OP = 'TRUNCATE' THEN
        PERFORM E'Tracking:%3$s';
        PERFORM outbox.capture_truncate(TG_RELID, %2$L);
        RETURN NULL;
    ELSIF TG_RELID <> %1$L THEN
        IF (pg_partition_root(TG_RELID) = pg_partition_root(%1$L)) IS NOT TRUE THEN     -- restored
            statements := outbox.current_statements(TG_RELID, %2$L, ARRAY[TG_OP]);
            PERFORM outbox.capture_dynamically(TG_RELID, %2$L, statements -> TG_OP, OLD, NEW);
            RETURN NULL;
        END IF;
    END IF;
    IF NOT %4$s OR outbox.may_be_off() THEN
        IF NOT %4$s THEN     -- altered
            statements := outbox.current_statements(%1$L, %2$L, '{INSERT, UPDATE, DELETE}'%7$s);
            PERFORM outbox.capture_dynamically(TG_RELID, %2$L, statements -> TG_OP, OLD, NEW);
            RETURN NULL;
        ELSIF outbox.skips(%8$L, TG_OP) THEN
            RETURN NULL;
        END IF;
    END IF;%9$s
    IF%5$s
    END IF;%6$s
    RETURN NULL;
END$$, target::oid, format('outbox.%I()', t.function_name), replace(to_jsonb(t)::text, chr(39), chr(92) || 'u0027'),
    outbox.is_current_sql(t),
    outbox.branches_sql(t),
    E'\n    PERFORM outbox.warn_of_guess(TG_RELID, ' || quote_literal(coalesce(t.fault, t.warning)) || ');',
    ', ' || outbox.reads_sql(t), outbox.shape_of(t), CASE WHEN outbox.has_reader(t) THEN outbox.lock_reads_sql(t) END);

-- Two transactions cannot replace one function at once, so each takes this advisory lock first. Its upper half is the OID of
-- the events' table, to stay apart from the application's locks.
CREATE OR REPLACE FUNCTION outbox.lock_key(function regprocedure) RETURNS bigint LANGUAGE sql STABLE
RETURN ('outbox.sql_edition_event'::regclass::bigint << 32) | function::bigint;

-- The settings make the JSON independent of the writer's session. They do not depend on the columns, because a running
-- statement keeps those that it began with. The exceptions are those of needs_rare_settings().
CREATE OR REPLACE FUNCTION outbox.create_function(signature text, result_and_options text, body text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format($create$
        CREATE OR REPLACE FUNCTION outbox.%s RETURNS %s LANGUAGE plpgsql
            SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' SET DateStyle = 'ISO'
            SET extra_float_digits = 1 SET bytea_output = 'hex' SET quote_all_identifiers = off
        AS %L$create$, signature, result_and_options, body);
END $$;

-- SECURITY DEFINER lets a role write to the table without any privilege on events.
CREATE OR REPLACE FUNCTION outbox.write_function(target regclass, t outbox.tracking) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(outbox.lock_key(to_regproc('outbox.' || t.function_name)));
    PERFORM outbox.create_function(t.function_name || '()', outbox.trigger_options(t), outbox.body_sql(target, t));
    PERFORM outbox.write_siblings(target, t);
END $$;

-- The table whose rule applies to a changed table or partition. An old snapshot may lack its trigger, so identity comes first.
CREATE OR REPLACE FUNCTION outbox.tracked_ancestor(changed regclass, t outbox.tracking) RETURNS regclass LANGUAGE sql
RETURN coalesce((SELECT relid FROM pg_partition_ancestors(changed) WHERE outbox.identity_of(relid) = t.table_identity),
                (SELECT relid FROM pg_partition_ancestors(changed) WHERE outbox.function_of(relid) IS NOT NULL LIMIT 1), changed);

CREATE OR REPLACE FUNCTION outbox.dynamic_event(operation text, t outbox.tracking) RETURNS jsonb LANGUAGE sql STABLE
RETURN jsonb_build_object(
    'event_type', format('SELECT %s FROM %s', outbox.event_type_sql(operation, 'old_row', 'new_row', t), outbox.rows_sql(operation)),
    'insert', outbox.insert_sql(operation, 'old_row', 'new_row', '$3, $4, $5', t));

-- The statements that an up-to-date function would have, by operation. It is IMMUTABLE like has_traits(), because
-- other sessions need them for every row until the transaction that rewrites the function has committed.
CREATE OR REPLACE FUNCTION outbox.current_statements(changed regclass, function regprocedure, operations text[]) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE SET jit = off AS $$
DECLARE
    was CONSTANT outbox.tracking := outbox.stored_tracking(function);
    t CONSTANT outbox.tracking := outbox.follow_migrations(was, outbox.tracked_ancestor(changed, was));
BEGIN
    IF was IS NULL THEN
        PERFORM outbox.report_lost_rule(outbox.tracked_ancestor(changed, was));
    END IF;
    RETURN (SELECT jsonb_object_agg(operation, jsonb_build_object('warning', coalesce(t.fault, t.warning), 'operation', operation,
                                                                  'shape', outbox.shape_of(t)::text) || CASE
                       WHEN call IS NOT NULL THEN jsonb_build_object('call', format('SELECT %s FROM %s', call, outbox.rows_sql(operation)))
                       WHEN operation <> 'UPDATE' THEN outbox.dynamic_event(operation, t)
                       ELSE outbox.dynamic_event(operation, t) || jsonb_build_object(
                           'is_replacement', format('SELECT %s FROM %s', outbox.is_replacement_sql('old_row', 'new_row', t),
                                                    outbox.rows_sql(operation)),
                           'replacement', jsonb_build_array(outbox.dynamic_event('LEAVE', t), outbox.dynamic_event('INSERT', t))) END)
              FROM unnest(operations) AS operation, outbox.call_sql(operation, 'old_row', 'new_row', '$1, $2', t) AS call);
END $$;

-- The further constants make the plan depend on the other tables that the rule reads.
CREATE OR REPLACE FUNCTION outbox.current_statements(changed regclass, function regprocedure, operations text[],
                                                     VARIADIC reads regclass[]) RETURNS jsonb LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN outbox.current_statements(changed, function, operations);
END $$;

CREATE OR REPLACE FUNCTION outbox.note_hidden_columns(target regclass, rule jsonb, old_rule jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    hidden CONSTANT text[] := outbox.without(outbox.names_in(rule -> 'hidden'), outbox.names_in(old_rule -> 'hidden'));
BEGIN
    IF hidden <> '{}' THEN
        RAISE NOTICE 'events of table % omit columns that may hold secrets: %', target, to_jsonb(hidden) USING
            HINT = format('To publish them, set "include": %s with outbox.alter_rule().',
                          to_jsonb(outbox.names_in(rule -> 'include') || hidden));
    END IF;
END $$;

CREATE OR REPLACE FUNCTION outbox.rewrite_function(target regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    was CONSTANT outbox.tracking := outbox.stored_tracking(outbox.function_of(target));
    t CONSTANT outbox.tracking := outbox.follow_migrations(was, target);
BEGIN
    PERFORM outbox.write_function(target, t), outbox.note_hidden_columns(target, t.rule, was.rule);
END $$;

-- Events are right without this, only slower. So a writer neither waits nor fails for it, and a later one tries again.
CREATE OR REPLACE FUNCTION outbox.try_to_rewrite(changed regclass, function regprocedure) RETURNS void
    LANGUAGE plpgsql SET lock_timeout = '10ms' SET jit = off AS $$
DECLARE
    target CONSTANT regclass := outbox.tracked_ancestor(changed, outbox.stored_tracking(function));
BEGIN
    IF outbox.function_of(target) IS DISTINCT FROM function OR outbox.was_altered_since_snapshot(target) THEN
        RETURN;     -- the snapshot lacks the trigger, or shows outdated keys and defaults
    ELSIF NOT outbox.has_own_function(target) THEN
        RAISE 'another table uses it too';
    END IF;
    PERFORM outbox.rewrite_function(target);
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'could not update the trigger function of table %: %', target, SQLERRM USING
        HINT = format('Its writes are slow until you call outbox.alter_rule(%L, ''{}'').', target);
END $$;

-- The rewrite fires event triggers, which may advance a sequence, as pg_graphql's does. The writer's lastval() is put back
-- as in next_id(), which has the same steps inline because a call would cost every row.
CREATE OR REPLACE FUNCTION outbox.rewrite_for_writer(changed regclass, function regprocedure) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    callers_value bigint;
BEGIN
    BEGIN
        callers_value := lastval();
    EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege THEN
        NULL;
    END;
    PERFORM outbox.try_to_rewrite(changed, function);
    PERFORM nextval('outbox.lastval'), setval('outbox.lastval', callers_value) WHERE callers_value IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION outbox.insert_dynamically(statements jsonb, old_row anyelement, new_row anyelement) RETURNS void
    LANGUAGE plpgsql AS $$
DECLARE
    is_replacement boolean;
    event jsonb;
    event_type text;
BEGIN
    IF statements ? 'is_replacement' THEN
        EXECUTE statements ->> 'is_replacement' INTO is_replacement USING old_row, new_row;
    END IF;
    FOR event IN SELECT jsonb_array_elements('[]' || CASE WHEN is_replacement THEN statements -> 'replacement' ELSE statements END) LOOP
        EXECUTE event ->> 'event_type' INTO event_type USING old_row, new_row;
        IF event_type IS NOT NULL THEN
            EXECUTE event ->> 'insert' USING old_row, new_row, outbox.next_id(), outbox.new_event_id(), event_type;
        END IF;
    END LOOP;
END $$;

-- The writer's lock on the table keeps its columns and its rule as they are.
CREATE OR REPLACE FUNCTION outbox.capture_dynamically(changed regclass, function regprocedure, statements jsonb,
                                                      old_row anyelement, new_row anyelement) RETURNS void
    LANGUAGE plpgsql SET lc_monetary = 'C' SET IntervalStyle = 'postgres' AS $$
BEGIN
    IF outbox.may_be_off() AND outbox.skips((statements ->> 'shape')::outbox.shape, statements ->> 'operation') THEN
        NULL;
    ELSIF statements ? 'call' THEN
        EXECUTE statements ->> 'call' USING old_row, new_row;
    ELSE
        PERFORM outbox.insert_dynamically(statements, old_row, new_row);
    END IF;
    PERFORM outbox.warn_of_guess(changed, statements ->> 'warning');
    IF pg_try_advisory_xact_lock(outbox.lock_key(function)) THEN
        PERFORM outbox.rewrite_for_writer(changed, function);
    END IF;
END $$;

-- Whether another table of the entity type may have rows. It has none if it is empty, and locked so that it stays empty.
-- A test framework truncates all tables at once, so a search for the entity in the INSERT spares parsing each rule for each table.
CREATE OR REPLACE FUNCTION outbox.is_partial_truncation(truncated regclass, entity text) RETURNS boolean LANGUAGE sql
RETURN EXISTS (
    WITH others AS MATERIALIZED (SELECT target, function FROM outbox.row_triggers() JOIN pg_proc ON oid = function
                                  WHERE target <> truncated AND pronamespace = 'outbox'::regnamespace
                                    AND strpos(prosrc, quote_literal(entity)) > 0)
    SELECT FROM others
     WHERE CASE WHEN (outbox.stored_tracking(function)).rule ->> 'entity' <> entity THEN false
                WHEN target IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
                THEN pg_relation_size(target) > 0
                     OR EXISTS (SELECT FROM pg_partition_tree(target) WHERE pg_relation_size(relid) > 0)
                ELSE true END);

-- A mirror recognizes the event by exactly this payload, and empties its index unless the header is there.
CREATE OR REPLACE FUNCTION outbox.capture_truncate(target regclass, function regprocedure) RETURNS void
    LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.stored_tracking(function);
    rule CONSTANT jsonb := t.rule;
BEGIN
    IF rule IS NULL THEN
        PERFORM outbox.report_lost_rule(target);
    ELSIF outbox.may_be_off() AND outbox.skips(outbox.shape_of(t), 'TRUNCATE') THEN
        RETURN;
    END IF;
    PERFORM outbox.flush();     -- later changes must not merge with those of the rows that are gone
    IF rule #> '{verbs,truncate}' <> 'null' AND NOT outbox.captures_nothing(rule) THEN
        EXECUTE format($insert$
            INSERT INTO outbox.sql_edition_event (id, event_type, initiator_id, initiator_type, entity_type,
                                                  schema_version, headers, payload)
            VALUES (outbox.next_id(), %s, %s, %s, $1, $2, $3, '{"data":{},"previous_attributes":{}}')$insert$,
            outbox.type_sql(rule, 'TRUNCATE'), outbox.setting_sql(rule -> 'initiator_id_setting', 'NULL'),
            outbox.initiator_type_sql(rule))
        USING rule ->> 'entity', rule ->> 'schema_version',
              nullif(jsonb_strip_nulls(jsonb_build_object(
                  'outbox-partial', nullif(outbox.is_partial_truncation(target, rule ->> 'entity'), false),
                  'outbox-tenants', CASE WHEN outbox.tenants_of(rule) IS NOT NULL       -- unless a migration has dropped them
                                         THEN outbox.tenants_of((outbox.next_tracking(target, function)).rule) END)), '{}');
    END IF;
END $$;

