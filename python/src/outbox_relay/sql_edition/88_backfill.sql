-- outbox.backfill(): snapshot events of existing rows.
--
-- A row is locked before it is read and its event gets an id, and stays locked until that event commits. So the snapshot is
-- ordered among the row's changes like one of them.
--
-- There is no worker, and a function cannot commit. A plain call therefore sends a small table or nothing. With "max_rows",
-- a call sends the next chunk in key order, and the caller commits and repeats it.

IF to_regclass('outbox.sql_edition_backfill') IS NULL THEN
    CREATE TABLE outbox.sql_edition_backfill (
        target         regclass PRIMARY KEY,
        key_identity   text NOT NULL,       -- the scan starts again if this changes
        after_key      text[] NOT NULL,     -- the last key that was read
        last_key       text[] NOT NULL,     -- the highest key at the start; later rows have their own events
        advanced_at    timestamptz NOT NULL,
        transaction_id xid8 NOT NULL
    );
    COMMENT ON TABLE outbox.sql_edition_backfill IS 'The positions of unfinished backfills. Delete a row to start again.';
END IF;

-- The columns that order the scan, and the schema of their operators. A type without one is refused,
-- because its input can run the CHECK of a domain.
CREATE OR REPLACE FUNCTION outbox.scan_key(target regclass, t outbox.tracking)
    RETURNS TABLE (place bigint, field text, type text, schema regnamespace, identity text) LANGUAGE sql STABLE AS $$
    SELECT place, format('%s::%s', outbox.field_sql('new_row', c), format_type(base_type, -1)), format_type(base_type, -1),
           outbox.operator_schema(base_type), concat_ws(':', t.table_identity, number, base_type, attcollation)
      FROM unnest(outbox.key_of(target, t.columns)) WITH ORDINALITY AS k(name, place) JOIN unnest(t.columns) AS c USING (name)
      JOIN pg_attribute ON attrelid = target AND attnum = number
     ORDER BY place
$$;

-- "keys" has one array of texts for each key. They become constants, because a cast from text could be another role's.
CREATE OR REPLACE FUNCTION outbox.constants_sql(target regclass, t outbox.tracking, keys text[]) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT string_agg(key, ', ' ORDER BY number) FROM (
            SELECT min(n), format('(%s)', string_agg(format('%L::%s', value, type), ', ' ORDER BY n))
              FROM unnest(keys) WITH ORDINALITY AS u(value, n)
              JOIN outbox.scan_key(target, t) ON place = (n - 1) % array_length(keys, 2) + 1
             GROUP BY n - place) AS constants(number, key));

-- Compares the key of new_row with a row. It is true without one.
CREATE OR REPLACE FUNCTION outbox.comparison_sql(target regclass, t outbox.tracking, operator text, other text) RETURNS text
    LANGUAGE sql STABLE
RETURN (SELECT coalesce(format('ROW(%s) OPERATOR(%s.%s) ROW', string_agg(field, ', ' ORDER BY place), min(schema::text), operator)
                        || other, 'true') FROM outbox.scan_key(target, t));

-- The first keys with after_key < key <= last_key. It takes no lock, because a locked row could come back with a new key, and
-- move the position.
CREATE OR REPLACE FUNCTION outbox.read_keys(target regclass, t outbox.tracking, max_rows int, direction text,
                                            after_key text[] DEFAULT NULL, last_key text[] DEFAULT NULL, OUT keys text[])
    LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE (SELECT format('SELECT array_agg(key) FROM (SELECT ARRAY[%s] FROM %s WHERE %s AND %s ORDER BY %s LIMIT %s) AS k(key)',
                           string_agg(format('concat(%s)', field), ', ' ORDER BY place), outbox.table_sql(target),
                           outbox.comparison_sql(target, t, '>', outbox.constants_sql(target, t, after_key)),
                           outbox.comparison_sql(target, t, '<=', outbox.constants_sql(target, t, last_key)),
                           string_agg(field || ' ' || direction, ', ' ORDER BY place), max_rows)
               FROM outbox.scan_key(target, t)) INTO keys;
END $$;

-- Each row is looked up by its key. A range could have gained any number of rows, and an index scan does not stop at the end of
-- a range of composite keys.
--
-- The first statement only locks, so that an attempt which meets a writer leaves no dead events. The second one locks too,
-- because a deleted key may be back. As in the extension, the caller's settings do not name the initiator.
CREATE OR REPLACE FUNCTION outbox.insert_snapshots(target regclass, t outbox.tracking, keys text[], waits boolean, options jsonb)
    RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
    locked CONSTANT text := format('(VALUES %s) AS keys, LATERAL (SELECT * FROM %s WHERE %s FOR SHARE %s) AS new_row',
                                   outbox.constants_sql(target, t, keys), outbox.table_sql(target),
                                   outbox.comparison_sql(target, t, '=', '(keys.*)'), CASE WHEN NOT waits THEN 'NOWAIT' END);
    shape outbox.shape := outbox.shape_of(t);
    event_type text;
BEGIN
    shape.verbs[1] := 'snapshot';
    t.rule := t.rule || '{"verbs": {"insert": "snapshot"}, "initiator_id_setting": null, "initiator_type_setting": null}';
    PERFORM outbox.check_event_type((t.rule ->> 'prefix') || '.snapshot');
    event_type := outbox.event_type_sql('INSERT', NULL, 'new_row', t);
    EXECUTE 'SELECT count(*) FROM ' || locked;
    EXECUTE CASE WHEN outbox.has_reader(t)
                 THEN format($sql$SELECT count(outbox.lock_and_write(%1$L, outbox.change_of(%1$L, NULL, %2$s, ARRAY[%3$s, 'USER']), $1))
                                    FROM %4$s$sql$,
                             shape, outbox.version_sql('new_row', t), outbox.initiator_id_sql('new_row', t), locked)
                 ELSE format('%s WHERE %s IS NOT NULL',
                             outbox.insert_from_sql('INSERT', NULL, 'new_row', locked, 'id, event_type, headers',
                                                    format('outbox.next_id(), %s, $1', event_type), t), event_type) END
      USING jsonb_strip_nulls(jsonb_build_object('outbox-backfill', 0,      -- no job of the second server has this ID
                                                 'outbox-to-relay', options -> 'relay', 'outbox-to-webhook', options -> 'webhook'));
END $$;

-- Locks the table as a writer does, which keeps its columns and its rule as they are, and returns its tracking.
-- The option "where" becomes a part of its condition.
--
-- Planning a query runs the functions in a table's indexes, constraints and statistics, which its owner can add at any moment.
CREATE OR REPLACE FUNCTION outbox.open_for_backfill(target regclass, filter text) RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    t outbox.tracking;
    filtered jsonb;
BEGIN
    EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', target);
    PERFORM outbox.fail('insufficient_privilege', format('table %s belongs to another role', oid::regclass),
                        format('Reading it could run that role''s code as %s. Send its rows with outbox.emit().', current_user))
       FROM pg_class WHERE oid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_tree(target)) || target::oid)
                       AND NOT pg_has_role(relowner, current_user, 'MEMBER');
    PERFORM outbox.check_privileges(target);
    t := outbox.tracking_of(target);
    IF outbox.function_of(target) IS NULL THEN
        PERFORM outbox.refuse_untracked(target);
    ELSIF t IS NULL THEN
        PERFORM outbox.report_lost_rule(target);
    ELSIF t.fault IS NOT NULL THEN
        PERFORM outbox.refuse_fault(target, t.fault);
    ELSIF outbox.was_altered_since_snapshot(target)         -- a rewritten table or partition would look empty
          OR EXISTS (SELECT FROM pg_partition_tree(target) JOIN pg_class ON oid = relid WHERE relfilenode <> pg_relation_filenode(oid)) THEN
        RAISE serialization_failure USING HINT = 'Retry the transaction.',
            MESSAGE = format('table %s has changed since the snapshot of this transaction', target);
    ELSIF outbox.key_of(target, t.columns) IS NULL THEN
        RAISE invalid_table_definition USING MESSAGE = format('cannot backfill table %s without a primary key', target),
            HINT = 'Add a primary key, or a unique index on NOT NULL columns.';
    ELSIF (SELECT count(schema) < count(*) OR count(DISTINCT schema) > 1 FROM outbox.scan_key(target, t)) THEN
        RAISE feature_not_supported USING MESSAGE = format('cannot backfill table %s with the types of its key', target),
            DETAIL = 'A key needs built-in types and enums, or only types of one extension.',
            HINT = 'Send its rows with outbox.emit().';
    ELSIF filter IS NOT NULL THEN
        filtered := outbox.record_sql(target, 'where', filter);
        PERFORM outbox.refuse_obstacle(target, outbox.rival_of(filtered -> 'calls'));
        filtered := coalesce(t.expressions -> 'condition', '{}') || filtered || jsonb_build_object(
            'parts', coalesce((t.expressions #> '{condition,parts}') || '" AND "', '[]') || (filtered -> 'parts'));
        t.expressions := coalesce(t.expressions, '{}') || jsonb_build_object('condition', filtered);
    END IF;
    RETURN t;
END $$;

-- Warns of the rows that this run will not send. "advanced_at" is null for the first chunk.
CREATE OR REPLACE FUNCTION outbox.warn_of_omissions(target regclass, t outbox.tracking, advanced_at timestamptz) RETURNS void
    LANGUAGE plpgsql AS $$
BEGIN
    IF advanced_at < now() - interval '1 minute' THEN
        RAISE WARNING 'continuing an interrupted backfill of table %', target USING
            DETAIL = format('Its earlier rows were sent until %s.', advanced_at),
            HINT = 'To send those again too, repeat the backfill when it has ended.';
    ELSIF advanced_at IS NULL THEN
        PERFORM outbox.warn_of_guess(target, t.warning);
        IF outbox.captures_nothing(t.rule) THEN
            RAISE WARNING 'table % makes no events', target USING HINT = 'Remove the unsupported keys from its rule.';
        ELSIF EXISTS (SELECT FROM pg_inherits WHERE inhparent = target AND pg_partition_root(target) IS NULL) THEN
            RAISE WARNING 'backfill does not read the inheritance children of table %', target USING HINT = 'Backfill each child.';
        END IF;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION outbox.backfill_loop_hint(target regclass, options jsonb) RETURNS text LANGUAGE sql STABLE
RETURN format('Outside a transaction block, run: DO $$ BEGIN WHILE outbox.backfill(%L, %L) > 0 LOOP COMMIT; END LOOP; END $$;',
              target, jsonb_strip_nulls(options || '{"max_rows": 1000}'));

CREATE OR REPLACE FUNCTION outbox.backfill_whole(target regclass, max_rows int, options jsonb) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.open_for_backfill(target, options ->> 'where');
    keys CONSTANT text[] := outbox.read_keys(target, t, max_rows + 1, 'ASC');
    scanned CONSTANT int := coalesce(array_length(keys, 1), 0);
BEGIN
    IF scanned > max_rows THEN
        PERFORM outbox.refuse(format('a backfill of more than %s rows in one call', max_rows),
                              outbox.backfill_loop_hint(target, options), 'No row is sent.');
        RETURN NULL;
    END IF;
    PERFORM outbox.insert_snapshots(target, t, keys, true, options), outbox.warn_of_omissions(target, t, NULL);
    RETURN scanned;
END $$;

-- The position commits with the events. Two callers take turns, because each would otherwise miss the other's position.
CREATE OR REPLACE FUNCTION outbox.backfill_chunk(target regclass, max_rows int, options jsonb) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    t CONSTANT outbox.tracking := outbox.open_for_backfill(target, options ->> 'where');
    identity CONSTANT text := (SELECT string_agg(k.identity, ',' ORDER BY place) FROM outbox.scan_key(target, t) AS k)
                              || coalesce(outbox.digest(nullif(jsonb_strip_nulls(options - 'max_rows'), '{}')::text), '');
    was outbox.sql_edition_backfill;
    keys text[];
    scanned int;
BEGIN
    PERFORM pg_advisory_xact_lock(('outbox.sql_edition_backfill'::regclass::bigint << 32) | target::bigint);
    DELETE FROM outbox.sql_edition_backfill AS b WHERE b.target = backfill_chunk.target RETURNING * INTO was;
    IF was.key_identity IS DISTINCT FROM identity THEN
        was := NULL;
        was.last_key := outbox.read_keys(target, t, 1, 'DESC');
    END IF;
    keys := outbox.read_keys(target, t, max_rows, 'ASC', was.after_key, was.last_key);
    scanned := array_length(keys, 1);
    IF was.last_key IS NULL OR keys IS NULL THEN
        RETURN 0;
    ELSIF was.transaction_id = pg_current_xact_id() THEN
        RAISE active_sql_transaction USING MESSAGE = 'cannot backfill another chunk in the same transaction',
            DETAIL = 'The rows of all chunks would stay locked.', HINT = outbox.backfill_loop_hint(target, options);
    END IF;
    PERFORM outbox.insert_snapshots(target, t, keys, max_rows = 1, options), outbox.warn_of_omissions(target, t, was.advanced_at);
    INSERT INTO outbox.sql_edition_backfill
    VALUES (target, identity, keys[scanned:], was.last_key, clock_timestamp(), pg_current_xact_id());
    RETURN scanned;
END $$;

-- Returns false if an unsupported option was only warned of.
CREATE OR REPLACE FUNCTION outbox.check_backfill_options(options jsonb, row_limit int) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    receivers CONSTANT text[] := array_remove(ARRAY['relay "' || (options ->> 'relay') || '"',
                                                    'webhook "' || (options ->> 'webhook') || '"'], NULL);
BEGIN
    IF jsonb_typeof(options) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'options must be a JSON object', HINT = 'An example is {"max_rows": 1000}.';
    ELSIF options ->> 'max_rows' !~ '^[1-9][0-9]*$' OR options -> 'max_rows' NOT BETWEEN '1' AND to_jsonb(row_limit) THEN
        RAISE invalid_parameter_value USING MESSAGE = format('option "max_rows" must be an integer from 1 to %s', row_limit),
            HINT = 'That many rows stay locked until the commit.';
    ELSIF NOT outbox.is_name(options -> 'where') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'option "where" must be SQL in a string', HINT = 'An example is "id > 7".';
    ELSIF options ? 'where'
          AND NOT pg_has_role(coalesce(nullif(current_setting('role'), 'none'), session_user), outbox.installer()::oid, 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for the option "where"',
            HINT = format('Its SQL runs as role %s, so only that role and its members may pass it.', outbox.installer());
    ELSIF NOT (outbox.is_name(options -> 'relay') AND outbox.is_name(options -> 'webhook')) OR cardinality(receivers) > 1 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a backfill takes the name of one "relay" or one "webhook"',
            HINT = 'Without either, every destination gets the snapshots.';
    ELSIF receivers <> '{}' AND NOT EXISTS (SELECT FROM outbox.sql_edition_destination WHERE name = receivers[1]) THEN
        RAISE undefined_object USING MESSAGE = format('the second server has no %s', left(receivers[1], 200)),
            HINT = 'A pull with kept events reports a new one within seconds. outbox.sql_edition_destination has the names.';
    END IF;
    PERFORM outbox.fail('invalid_parameter_value', format('unknown option "%s"', key),
                        'The options are "max_rows", "where", "relay" and "webhook".')
       FROM jsonb_object_keys(options - '{max_rows, where, relay, webhook, max_rate}'::text[]) AS key;
    PERFORM outbox.refuse('the option "max_rate" of a backfill', 'Use "max_rows", and sleep between the calls.', 'No row is sent.')
      WHERE jsonb_exists(options, 'max_rate');
    RETURN NOT FOUND;
END $$;

-- An attempt that meets a lock releases all of its own long before a writer or a migration would look for a deadlock.
-- A chunk then shrinks, and only one of a single row waits. A plain call cannot shrink, and gives up in the end, because its
-- transaction may hold what the other one waits for. A row that has moved to another partition needs a new attempt too.
--
-- It runs as the installer and with the settings of write_function(), so that the values equal those of captured events.
-- With outdated statistics, the planner would read the whole table for each chunk. A policy must not hide rows silently.
CREATE OR REPLACE FUNCTION outbox.backfill(target regclass, options jsonb DEFAULT '{}') RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' SET DateStyle = 'ISO'
    SET IntervalStyle = 'postgres' SET extra_float_digits = 1 SET bytea_output = 'hex' SET lc_monetary = 'C'
    SET quote_all_identifiers = off SET enable_sort = off SET enable_seqscan = off SET jit = off SET row_security = off
    SET lock_timeout = '100ms' AS $$
DECLARE
    row_limit CONSTANT int := 10000;
    max_rows int;
    attempts int := 0;
BEGIN
    IF target IS NULL OR options IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'arguments must not be null', HINT = 'Pass a table.';
    ELSIF NOT outbox.check_backfill_options(options, row_limit) THEN
        RETURN NULL;
    END IF;
    PERFORM outbox.check_target(target);
    max_rows := options ->> 'max_rows';
    LOOP
        BEGIN
            RETURN CASE WHEN max_rows IS NULL THEN outbox.backfill_whole(target, row_limit, options)
                        ELSE outbox.backfill_chunk(target, max_rows, options) END;
        EXCEPTION WHEN lock_not_available OR deadlock_detected OR serialization_failure THEN
            attempts := attempts + 1;
            IF SQLSTATE = '40001' AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
                RAISE;
            ELSIF max_rows IS NULL AND attempts = 30 THEN
                RAISE lock_not_available USING MESSAGE = format('could not lock all rows of table %s', target),
                    HINT = outbox.backfill_loop_hint(target, options);
            END IF;
            max_rows := (max_rows + 3) / 4;
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox.backfill IS
    'Sends a small table as snapshot events, or with "max_rows" the next rows. Returns the number of rows read.';

