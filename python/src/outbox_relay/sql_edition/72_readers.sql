-- The further functions of a rule: its reader (64_versions.sql), and the trigger function of its lists' tables.
--
-- Like the rule's own trigger function, each has its statements written out, checks that the tables are still those that it was
-- written for, and otherwise runs the statements that it would have now.

-- The tracking of a rule as it is now, by its trigger function. Null if its table was dropped.
CREATE OR REPLACE FUNCTION outbox.current_tracking(function regprocedure, known regclass DEFAULT NULL) RETURNS outbox.tracking
    LANGUAGE sql
RETURN (SELECT outbox.follow_migrations(was, coalesce(
                   CASE WHEN outbox.name_of(known) IS NOT NULL THEN known END, outbox.table_with(was.table_identity),
                   (SELECT target FROM outbox.row_triggers() AS r WHERE r.function = current_tracking.function LIMIT 1)))
          FROM outbox.stored_tracking(function) AS was);

-- These two are IMMUTABLE like current_statements(). The constants in "reads" make a plan depend on those tables.
CREATE OR REPLACE FUNCTION outbox.current_queries(function text, target regclass, VARIADIC reads regclass[]) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.current_tracking(to_regprocedure(function), target);
BEGIN
    RETURN CASE WHEN t.rule IS NULL OR t.fault IS NOT NULL THEN jsonb_build_object('fault', coalesce(t.fault, 'its table is gone'))
                ELSE outbox.reader_queries(t) END;
END $$;

CREATE OR REPLACE FUNCTION outbox.current_list_statements(function text, VARIADIC reads regclass[]) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE SET jit = off AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.current_tracking(to_regprocedure(function));
BEGIN
    RETURN (SELECT jsonb_object_agg(name, jsonb_build_object(
                       'target', outbox.table_with(t.table_identity)::oid,
                       'TRUNCATE', 'SELECT ' || outbox.list_statement('TRUNCATE', 'new_row', NULL, name, list, t)) || (
                   SELECT jsonb_object_agg(operation, format('SELECT %s FROM %s', outbox.list_statement(
                              operation, 'old_row', 'new_row', name, list, t), outbox.rows_sql(operation)))
                     FROM unnest('{INSERT, UPDATE, DELETE}'::text[]) AS operation))
              FROM outbox.lists_of(t));
END $$;

CREATE OR REPLACE FUNCTION outbox.with_fault(fault text) RETURNS outbox.reading[] LANGUAGE sql IMMUTABLE
RETURN ARRAY[(fault, NULL, NULL, NULL, NULL, NULL, NULL)::outbox.reading];

-- A change has its inputs as text, which the type of their column may no longer accept. The rule has another shape then.
CREATE OR REPLACE FUNCTION outbox.read_dynamically(queries jsonb, question text, target oid, changes outbox.change[], shape_id bigint,
                                                   OUT readings outbox.reading[])
    LANGUAGE plpgsql SET lc_monetary = 'C' SET IntervalStyle = 'postgres' SET lc_numeric = 'C' SET lc_time = 'C' SET array_nulls = on
    SET xmloption = content AS $$
BEGIN
    IF queries ? 'fault' THEN
        readings := outbox.with_fault(queries ->> 'fault');
    ELSE
        EXECUTE format('SELECT ARRAY(%s)', queries ->> question) INTO readings USING NULL, NULL, changes;
    END IF;
EXCEPTION WHEN data_exception THEN
    IF shape_id = (outbox.shape_of(outbox.tracking_of(target))).id THEN
        RAISE;
    END IF;
    readings := outbox.with_fault('a column got another type after the write');
END $$;

-- A table that was rewritten looks empty to an older snapshot.
CREATE OR REPLACE FUNCTION outbox.require_unrewritten(relations regclass[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.fail('serialization_failure', format('table %s has changed since the snapshot of this transaction', oid::regclass),
                        'Retry the transaction.')
       FROM pg_class WHERE oid = ANY (relations::oid[]) AND relfilenode <> pg_relation_filenode(oid) AND relfilenode <> 0;
END $$;

-- A query checks its tables itself, while it has locked them. Otherwise a concurrent migration could swap two columns after the check.
CREATE OR REPLACE FUNCTION outbox.reader_body_sql(target regclass, t outbox.tracking) RETURNS text LANGUAGE sql
RETURN format($$
#variable_conflict use_column
DECLARE
    readings outbox.reading[];
BEGIN
    IF $2 <> %1$L::oid THEN
        RETURN outbox.read_dynamically(outbox.current_queries(%2$L, $2, $2), $1, $2, $3, $4);
    END IF;
    BEGIN%4$s
    EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception THEN
        NULL;
    END;
    IF readings IS NULL THEN
        readings := outbox.read_dynamically(outbox.current_queries(%2$L, %1$L, %3$s), $1, $2, $3, $4);
    END IF;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM outbox.require_unrewritten(ARRAY[%3$s]);
    END IF;
    RETURN readings;
END$$, target::oid, format('outbox.%I()', t.function_name), outbox.reads_sql(t), (
    SELECT string_agg(format($$
        IF $1 = %L THEN
            SELECT ARRAY(%s) WHERE %s INTO readings;
        END IF;$$, key, value, outbox.has_traits_sql(t)), '')
      FROM jsonb_each_text(CASE WHEN t.fault IS NULL THEN outbox.reader_queries(t) END)));

-- What a change of a list's table does. A TRUNCATE removes every item, and the last writer of a row is not its initiator.
-- It also removes the items that a transaction's older snapshot lacks, which only an outbox.uncaptured event can report.
CREATE OR REPLACE FUNCTION outbox.list_statement(operation text, old_row text, new_row text, name text, list outbox.tracking,
                                                 t outbox.tracking) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    skips CONSTANT text := format($sql$outbox.skips(%L, 'UPDATE', %L)$sql$, outbox.shape_of(t), t.fault);
    items text;
BEGIN
    IF t.fault IS NOT NULL THEN
        RETURN skips || '::text';
    ELSIF operation = 'TRUNCATE' THEN
        list.rule := list.rule || '{"initiator_id": null}';
        items := format($sql$(SELECT max(%s) FROM %s) || CASE WHEN current_setting('transaction_isolation') <> 'read committed'
                             THEN outbox.skips(%L, 'UPDATE', 'TRUNCATE of a list in an older snapshot')::text END$sql$,
                        outbox.items_sql(old_row, NULL, name, list, t), outbox.table_sql(outbox.table_with(list.table_identity)),
                        outbox.shape_of(t));
    ELSE
        items := outbox.items_sql(CASE WHEN operation <> 'INSERT' THEN old_row END, CASE WHEN operation <> 'DELETE' THEN new_row END,
                                  name, list, t);
    END IF;
    RETURN format($sql$(CASE WHEN outbox.may_be_off() AND %s THEN NULL ELSE %s END)$sql$, skips, items);
END $$;

CREATE OR REPLACE FUNCTION outbox.capture_list_dynamically(function text, statements jsonb, operation text, old_row anyelement,
                                                           new_row anyelement) RETURNS void
    LANGUAGE plpgsql SET row_security = off SET lc_monetary = 'C' SET IntervalStyle = 'postgres' AS $$
BEGIN
    IF statements IS NULL THEN
        RETURN;     -- the tracked table was dropped
    END IF;
    EXECUTE statements ->> operation USING old_row, new_row;
    IF operation <> 'TRUNCATE' AND pg_try_advisory_xact_lock(outbox.lock_key(function::regprocedure)) THEN
        PERFORM outbox.rewrite_for_writer((statements ->> 'target')::oid::regclass, function::regprocedure);
    END IF;
END $$;

-- The trigger's argument names the list.
CREATE OR REPLACE FUNCTION outbox.lists_body_sql(t outbox.tracking) RETURNS text LANGUAGE sql
RETURN format($$
DECLARE
    statements jsonb;
    ignored text;
BEGIN
    IF TG_OP = 'TRUNCATE' OR NOT %3$s THEN
        IF TG_RELID = ANY (%4$L) THEN
            statements := outbox.current_list_statements(%1$L, %2$s);
        ELSE
            statements := outbox.current_list_statements(%1$L, TG_RELID);
        END IF;
        PERFORM outbox.capture_list_dynamically(%1$L, statements -> TG_ARGV[0], TG_OP, OLD, NEW);
        RETURN NULL;
    END IF;%6$s
    IF%5$s
    END IF;
    RETURN NULL;
END$$, format('outbox.%I()', t.function_name), outbox.reads_sql(t), outbox.is_current_sql(t), t.reads, (
    SELECT string_agg(format($$ TG_ARGV[0] = %L AND TG_OP = %L THEN
        ignored := %s;$$, name, operation, outbox.list_statement(operation, 'OLD', 'NEW', name, list, t)), E'\n    ELSIF')
      FROM outbox.lists_of(t), unnest('{INSERT, DELETE, UPDATE}'::text[]) AS operation), outbox.lock_reads_sql(t));

-- Each setting costs every transaction, so the reader has only those that its SQL may depend on. A variant seldom does.
CREATE OR REPLACE FUNCTION outbox.reader_settings(t outbox.tracking) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN t.rule -> 'enrich' <> 'null' OR outbox.needs_rare_settings(t)
                 OR (t.expressions #> '{variant,parts}')::text ~ 'to_|age[^a-z]|interval|money|xml| - |NULL[,}]'
                 OR jsonb_exists(t.expressions -> 'variant', 'calls')
                 OR EXISTS (SELECT FROM pg_class WHERE oid = ANY (t.reads) AND relkind = 'v')
                 OR EXISTS (SELECT FROM (SELECT * FROM unnest(outbox.input_columns(t))
                                         UNION SELECT c.* FROM outbox.lists_of(t), outbox.columns_in(list, 'columns') AS c) AS c
                              JOIN pg_type AS y ON y.oid = base_type WHERE typcategory = 'A' OR typname = 'xml')
            THEN outbox.rare_settings() || $$ SET lc_numeric = 'C' SET lc_time = 'C' SET array_nulls = on SET xmloption = content$$ END;

CREATE OR REPLACE FUNCTION outbox.write_siblings(target regclass, t outbox.tracking) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF outbox.has_reader(t) THEN
        PERFORM outbox.create_function(outbox.sibling_of(t.function_name, 'read') || '(text, oid, outbox.change[], bigint)',
                                       concat('outbox.reading[]', outbox.reader_settings(t)), outbox.reader_body_sql(target, t));
    END IF;
    IF t.lists IS NOT NULL THEN
        PERFORM outbox.create_function(outbox.sibling_of(t.function_name, 'lists') || '()', outbox.trigger_options(t),
                                       outbox.lists_body_sql(t));
    END IF;
END $$;

-- The generated functions that a rule has beside its trigger function.
CREATE OR REPLACE FUNCTION outbox.siblings_of(function_name text) RETURNS SETOF regprocedure LANGUAGE sql STABLE AS $$
    SELECT oid FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
       AND proname = ANY (ARRAY(SELECT outbox.sibling_of(function_name, kind)::name FROM unnest('{read, lists}'::text[]) AS kind))
$$;

