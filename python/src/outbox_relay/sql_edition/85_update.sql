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
        PERFORM outbox.write_function(tracked, outbox.tracking_of(tracked));
    END LOOP;
END $$;

-- Whether a column was added, dropped, renamed or retyped. This costs a fraction of columns_of().
CREATE OR REPLACE FUNCTION outbox.has_other_columns(target regclass, t outbox.tracking) RETURNS boolean LANGUAGE sql STABLE
RETURN ARRAY(SELECT (number, name, type)::text FROM unnest(t.columns))
    <> ARRAY(SELECT (attnum, attname, atttypid)::text FROM pg_attribute
              WHERE attrelid = target AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v' ORDER BY attnum);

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
    FOR tracked IN SELECT * FROM outbox.row_triggers() WHERE outbox.has_other_columns(target, outbox.stored_tracking(function)) LOOP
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
CREATE OR REPLACE FUNCTION outbox.warn_of_rules() RETURNS void LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off SET lock_timeout = '100ms' AS $$
DECLARE
    tracked regclass;
    t outbox.tracking;
BEGIN
    FOR tracked IN SELECT target FROM outbox.row_triggers() ORDER BY target LOOP
        BEGIN
            t := outbox.stored_tracking(outbox.function_of(tracked));
            IF t IS NULL THEN
                PERFORM outbox.report_lost_rule(tracked, is_error => false);
            ELSIF outbox.has_other_columns(tracked, t) THEN
                t := outbox.follow_migrations(t, tracked);
            END IF;
            PERFORM outbox.warn_of_guess(tracked, t.warning);
        EXCEPTION WHEN lock_not_available OR insufficient_privilege OR undefined_table THEN
            NULL;       -- as above
        END;
    END LOOP;
END $$;

-- Version 1.5 lacked this column. Writers queue behind an ALTER TABLE that waits, so each attempt waits only briefly.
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

