-- Updates: a new version of the script regenerates every trigger function.

-- The locks keep out migrations and outbox.track(), but no writer. Waiting for one while holding others could deadlock with a
-- migration, so each attempt gets all of them or releases all.
CREATE OR REPLACE FUNCTION outbox.lock_for_update(tables regclass[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    tracked regclass;
BEGIN
    FOR attempt IN 1 .. 100 LOOP
        BEGIN
            FOREACH tracked IN ARRAY tables LOOP
                EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE NOWAIT', tracked);
                IF NOT pg_try_advisory_xact_lock(outbox.lock_key(outbox.function_of(tracked))) THEN
                    RAISE lock_not_available;
                END IF;
            END LOOP;
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
    RAISE lock_not_available USING MESSAGE = format('could not lock table %s within 10 seconds', tracked),
        HINT = 'Run the script again when its migration is over.';
END $$;

-- A rule that was set with outbox.on_unsupported = warn may have these keys unchecked. The update makes them take effect.
CREATE OR REPLACE FUNCTION outbox.activate_keys() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tracked record;
    setting CONSTANT text := coalesce(current_setting('outbox.on_unsupported', true), '');
BEGIN
    PERFORM set_config('outbox.on_unsupported', 'warn', true), outbox.set_mask_salt('until the rules are set');
    FOR tracked IN SELECT target, jsonb_object_agg(key, value) AS keys
                     FROM outbox.row_triggers(), outbox.stored_tracking(function) AS t, jsonb_each(t.rule)
                    WHERE key IN ('condition', 'mask', 'variant', 'enrich', 'coalesce', 'lists') AND value <> 'null' GROUP BY target LOOP
        -- In a whole rule, JSON null is a way to mask. Among changes, it would remove the mask.
        PERFORM outbox.set_rule(tracked.target, tracked.keys || jsonb_build_object('mask', (
            SELECT jsonb_object_agg(key, coalesce(value, 'null')) FROM jsonb_each_text(tracked.keys -> 'mask'))), merges => true);
    END LOOP;
    PERFORM set_config('outbox.on_unsupported', setting, true);
    DELETE FROM outbox.sql_edition_salt;
EXCEPTION WHEN OTHERS THEN
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = format('rule of table %s has a key that was ignored, and is not valid', tracked.target),
        DETAIL = SQLERRM, HINT = 'Correct the key with outbox.alter_rule() under outbox.on_unsupported = warn, and run the script again.';
END $$;

CREATE OR REPLACE FUNCTION outbox.rewrite_functions() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off AS $$
DECLARE
    tables regclass[] := '{}';
    tracked regclass;
BEGIN
    FOR tracked IN SELECT target FROM outbox.row_triggers() ORDER BY target LOOP
        IF outbox.stored_tracking(outbox.function_of(tracked)) IS NULL THEN
            PERFORM outbox.report_lost_rule(tracked, is_error => false);
        ELSIF NOT (outbox.is_visible(tracked) AND has_table_privilege(tracked, 'UPDATE')) THEN
            RAISE WARNING 'table % keeps its old trigger function', tracked USING
                HINT = format('Grant UPDATE on it and USAGE on its schema to role %s, and run the script again.', current_user);
        ELSIF outbox.has_own_function(tracked) THEN
            tables := tables || tracked;
        END IF;
    END LOOP;
    PERFORM outbox.lock_for_update(tables);
    FOREACH tracked IN ARRAY tables LOOP
        CONTINUE WHEN outbox.function_of(tracked) IS NULL;      -- it was untracked in the meantime
        PERFORM outbox.rewrite_function(tracked);
    END LOOP;
END $$;

-- Whether a column was added, dropped, renamed or retyped, also in a table that the rule reads.
-- This costs a fraction of columns_of(). A restore changes the
-- columns' numbers and the OIDs of users' types, which do not count.
CREATE OR REPLACE FUNCTION outbox.has_other_columns(target regclass, t outbox.tracking) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT ARRAY(SELECT (CASE WHEN is_original THEN number END, name, CASE WHEN outbox.is_built_in(type) THEN type END, mark)::text
                           FROM unnest(t.columns))
                <> ARRAY(SELECT (CASE WHEN is_original THEN attnum END, attname, CASE WHEN outbox.is_built_in(atttypid) THEN atttypid END,
                                 outbox.mark_in(attoptions))::text
                           FROM pg_attribute WHERE attrelid = target AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
                          ORDER BY attnum)
                OR CASE WHEN t.reads IS NULL THEN false ELSE t.traits_of_reads <> outbox.traits_of(t.reads, is_read => true) END
              FROM (SELECT t.table_identity = outbox.identity_of(target) AS is_original OFFSET 0) AS tracked);
END $$;

-- The tracking that the next write would use. It is null if the table has lost its rule.
CREATE OR REPLACE FUNCTION outbox.next_tracking(target regclass, function regprocedure) RETURNS outbox.tracking
    LANGUAGE plpgsql SET lock_timeout = '10ms' AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.stored_tracking(function);
BEGIN
    RETURN CASE WHEN outbox.has_other_columns(target, t) THEN outbox.follow_migrations(t, target) ELSE t END;
EXCEPTION WHEN OTHERS THEN
    RETURN t;       -- a migration has locked or dropped the table, which must neither hold up nor fail the caller
END $$;

-- Whether a column of "entity_id" or "ordering_key" was dropped, and no other has its name yet.
CREATE OR REPLACE FUNCTION outbox.lacks_key_column(target regclass, t outbox.tracking) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (SELECT FROM unnest('{entity_id, ordering_key}'::text[]) AS key, outbox.columns_in(t, key)
                WHERE NOT EXISTS (SELECT FROM pg_attribute
                                   WHERE attrelid = target AND NOT attisdropped AND (attnum = number OR attname = name::name)));

-- The Django package calls this at the end of each migration. It does what the next write would do, so that a rule does not
-- depend on whether a row was written between two migrations. A dropped key column is left for a later migration to replace.
CREATE OR REPLACE FUNCTION outbox.record_migration() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off AS $$
DECLARE
    tracked record;
BEGIN
    FOR tracked IN SELECT target, function FROM outbox.row_triggers(), outbox.stored_tracking(function) AS t
                    WHERE t.rule IS NOT NULL AND outbox.has_other_columns(target, t) LOOP
        BEGIN
            EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE NOWAIT', tracked.target);
            IF NOT outbox.lacks_key_column(tracked.target, outbox.stored_tracking(tracked.function))
               AND pg_try_advisory_xact_lock(outbox.lock_key(tracked.function)) THEN
                PERFORM outbox.try_to_rewrite(tracked.target, tracked.function);
            END IF;
        EXCEPTION WHEN lock_not_available OR insufficient_privilege OR undefined_table THEN
            NULL;       -- another session is migrating the table, or the installer has no rights on it
        END;
    END LOOP;
END $$;

-- Gives the warnings that writers would get. The Django package calls this after the last migration.
CREATE OR REPLACE FUNCTION outbox.warn_of_rules() RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off AS $$
    SELECT CASE WHEN t.rule IS NULL THEN outbox.report_lost_rule(target, is_error => false)
                ELSE outbox.warn_of_guess(target, coalesce(t.fault, t.warning)) END
      FROM outbox.row_triggers(), outbox.next_tracking(target, function) AS t ORDER BY target
$$;

-- An installed table may lack this column. Writers queue behind an ALTER TABLE that waits, so each attempt waits only briefly.
CREATE OR REPLACE FUNCTION outbox.add_transaction_id() RETURNS void LANGUAGE plpgsql SET lock_timeout = '200ms' AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'outbox.sql_edition_event'::regclass AND attname = 'transaction_id') THEN
        RETURN;
    END IF;
    FOR attempt IN 1 .. 25 LOOP
        BEGIN
            ALTER TABLE outbox.sql_edition_event ADD transaction_id xid8, ALTER transaction_id SET DEFAULT pg_current_xact_id();
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_sleep(0.2);
        END;
    END LOOP;
    RAISE lock_not_available USING MESSAGE = 'could not lock table outbox.sql_edition_event within 10 seconds',
        HINT = 'Run the script again when no long transaction writes events, and no dump is running.';
END $$;

