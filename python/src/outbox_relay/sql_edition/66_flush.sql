-- The flush: writes the events of the staged changes, at the commit or on request (src/capture/queue/merged_events.cpp).

-- One event for each table and reason among these staged rows. Returns their number.
CREATE OR REPLACE FUNCTION outbox.write_uncaptured(places tid[]) RETURNS bigint LANGUAGE sql AS $$
    WITH skipped AS (
        SELECT (shape).table_name, (shape).entity, (shape).tenants, note[1] AS reason,
               count(*) FILTER (WHERE note[2] = 'INSERT') AS inserted, count(*) FILTER (WHERE note[2] = 'UPDATE') AS updated,
               count(*) FILTER (WHERE note[2] = 'DELETE') AS deleted, count(*) FILTER (WHERE note[2] = 'TRUNCATE') AS truncated
          FROM unnest(places) WITH ORDINALITY AS p (place, number) JOIN outbox.sql_edition_stage ON ctid = place
         WHERE kind = 'skipped' GROUP BY 1, 2, 3, 4 ORDER BY min(number)
    ), written AS (
        INSERT INTO outbox.sql_edition_event (id, event_type, entity_type, initiator_id, initiator_type, headers, payload)
        SELECT outbox.next_id(), 'outbox.uncaptured', entity, session_user, 'USER',
               nullif(jsonb_strip_nulls(jsonb_build_object('outbox-tenants', tenants)), '{}'),
               json_build_object('data', json_build_object('table', table_name, 'user', session_user, 'reason', reason,
                                                           'inserted', inserted, 'updated', updated, 'deleted', deleted,
                                                           'truncated', truncated), 'previous_attributes', '{}'::json)
          FROM skipped RETURNING 1)
    SELECT count(*) FROM written
$$;

-- The version that one change leaves is the one that the next finds, so the two cancel each other. That holds in any order, as
-- when a nested statement fires its trigger first, or two rows swap a deferrable key. The last old version is the latest.
CREATE OR REPLACE FUNCTION outbox.net_versions(shape outbox.shape, old_versions outbox.row_version[], afters outbox.row_version[],
                                               OUT before outbox.row_version, OUT after outbox.row_version, OUT latest outbox.row_version)
    LANGUAGE plpgsql AS $$
DECLARE
    befores outbox.row_version[] := '{}';
    place int;
BEGIN
    FOREACH latest IN ARRAY old_versions LOOP
        place := array_position(afters, latest);
        IF place IS NULL THEN
            befores := befores || latest;
        ELSE
            afters := afters[:place - 1] || afters[place + 1:];
        END IF;
    END LOOP;
    -- Only in a partitioned table can two rows have one ID. In another, DDL has changed the row between two of its versions.
    IF greatest(cardinality(befores), cardinality(afters)) > 1 AND pg_partition_root(shape.target) IS NOT NULL THEN
        RAISE cardinality_violation USING MESSAGE = format('several changed rows of table %s have the same entity_id', shape.table_name),
            DETAIL = 'A coalescing rule cannot merge them into one event.',
            HINT = 'Make the columns of "entity_id" unique. This also happens if a row changes unseen between two of its changes.';
    END IF;
    before := CASE WHEN cardinality(befores) >= cardinality(afters) THEN befores[1] END;
    after := CASE WHEN cardinality(afters) >= cardinality(befores) THEN afters[cardinality(afters)] END;
END $$;

-- The change of an entity whose row is as it was. The reader will provide the row.
CREATE OR REPLACE FUNCTION outbox.change_of_lists(key text[], edits outbox.list_edit[], edited text[], initiator text[])
    RETURNS outbox.change LANGUAGE sql IMMUTABLE
RETURN (2, key, edits, edited, initiator, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)::outbox.change;

CREATE OR REPLACE FUNCTION outbox.only_change(s outbox.sql_edition_stage) RETURNS outbox.change LANGUAGE sql IMMUTABLE
RETURN CASE s.kind WHEN 'row' THEN outbox.change_of(s.shape, s.before, s.after, s.initiator)
                   ELSE outbox.change_of_lists((s.item).key, ARRAY[(s.item).edit], ARRAY[((s.item).edit).list], s.initiator) END;

-- An update has the initiator of the entity's last change. If that names no user, it takes the last one of the same type.
CREATE OR REPLACE FUNCTION outbox.net_change(changes outbox.sql_edition_stage[]) RETURNS outbox.change LANGUAGE plpgsql AS $$
DECLARE
    s outbox.sql_edition_stage;
    befores outbox.row_version[] := '{}';
    afters outbox.row_version[] := '{}';
    versions record;
    edits outbox.list_edit[];
    edited text[];
    key text[];
    named text[];
    row_initiator text[];
BEGIN
    FOREACH s IN ARRAY changes LOOP
        named := CASE WHEN s.initiator[1] IS NULL THEN named ELSE s.initiator END;
        IF s.kind = 'row' THEN
            row_initiator := s.initiator;
            befores := array_append(befores, s.before);
            afters := array_append(afters, s.after);
        ELSE
            edits := edits || (s.item).edit;
            key := (s.item).key;
        END IF;
    END LOOP;
    versions := outbox.net_versions(s.shape, array_remove(befores, NULL), array_remove(afters, NULL));
    s.initiator[1] := CASE WHEN named[2] = s.initiator[2] THEN named[1] END;
    edited := CASE WHEN cardinality(edits) = 1 THEN ARRAY[(edits[1]).list] END;
    IF cardinality(edits) > 1 THEN
        edited := nullif(ARRAY(SELECT DISTINCT list FROM unnest(edits) GROUP BY list, item HAVING sum(sign) <> 0), '{}');
    END IF;
    IF edited IS NOT NULL AND coalesce((versions.before).state, (versions.after).state) IS NULL THEN
        RETURN outbox.change_of_lists(key, edits, edited, s.initiator);
    END IF;
    RETURN outbox.change_of(s.shape, versions.before, versions.after, s.initiator, versions.latest, row_initiator, edits, edited);
END $$;

-- Gives an event an ID after those of the changes before it. An UPDATE would read the end of the index, where all SERIALIZABLE
-- writers conflict. The event is missing if outbox.emit() has skipped it.
CREATE OR REPLACE FUNCTION outbox.renumber(old_id bigint) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    new_id CONSTANT bigint := outbox.next_id();
    stand_in tid;
BEGIN
    INSERT INTO outbox.sql_edition_event (id, event_type, payload, initiator_type) VALUES (old_id, '', '{}', '')
        ON CONFLICT (id) DO UPDATE SET id = new_id RETURNING CASE WHEN id = old_id THEN ctid END INTO stand_in;
    IF stand_in IS NULL THEN
        RETURN 1;
    END IF;
    DELETE FROM outbox.sql_edition_event WHERE ctid = stand_in;
    RETURN 0;
END $$;

-- No writer can change the statistics. They also count rows that were rolled back.
CREATE OR REPLACE FUNCTION outbox.most_staged() RETURNS bigint LANGUAGE sql
RETURN pg_stat_get_xact_tuples_inserted('outbox.sql_edition_stage'::regclass)
     - pg_stat_get_xact_tuples_deleted('outbox.sql_edition_stage'::regclass);

-- The places of the staged rows, newest first. Only a scan finds them all if something has changed the setting, such as RESET ALL.
-- At the commit, the chain then lacks its first row. Without that row, as in an earlier flush, the statistics tell.
--
-- Events that followed the change of the setting were not staged. They are returned as "late", with those that were.
CREATE OR REPLACE FUNCTION outbox.staged_rows(first_row tid, OUT places tid[], OUT late bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    places := ARRAY(
        WITH RECURSIVE chain (place, previous) AS (
            SELECT NULL::tid, outbox.last_staged()
            UNION
            SELECT s.* FROM chain, LATERAL (SELECT ctid, previous FROM outbox.sql_edition_stage
                                             WHERE ctid = chain.previous AND transaction_id = pg_current_xact_id() OFFSET 0) AS s)
        SELECT place FROM chain OFFSET 1);
    IF first_row = ANY (places) THEN
        RETURN;
    ELSIF outbox.most_staged() <= cardinality(places) AND NOT EXISTS (SELECT FROM outbox.sql_edition_stage WHERE ctid = first_row) THEN
        RETURN;
    ELSIF (SELECT count(*) FROM outbox.sql_edition_stage WHERE transaction_id = pg_current_xact_id()) > cardinality(places) THEN
        WITH taken AS (DELETE FROM outbox.sql_edition_stage WHERE kind = 'event' AND transaction_id = pg_current_xact_id() RETURNING note)
        SELECT array_agg(id ORDER BY id) INTO late FROM outbox.sql_edition_event
         WHERE id >= (SELECT min(note[1]::bigint) FROM taken) AND transaction_id = pg_current_xact_id();
        places := ARRAY(SELECT ctid FROM outbox.sql_edition_stage WHERE transaction_id = pg_current_xact_id()
                         ORDER BY cmin::text::bigint DESC);
    END IF;
END $$;

-- Orders the rows by each entity's first change, and returns the slots to lock. If DDL has come between an entity's changes, it has
-- an event for each shape, and the first is outdated when the reader runs.
CREATE OR REPLACE FUNCTION outbox.plan_flush(INOUT places tid[], OUT slots int[], OUT may_be_outdated boolean) LANGUAGE plpgsql AS $$
BEGIN
    SELECT array_agg(place ORDER BY first_age DESC, age DESC), array_agg(DISTINCT slot) FILTER (WHERE slot IS NOT NULL), bool_or(is_split)
      INTO places, slots, may_be_outdated
      FROM (SELECT place, age, slot, CASE WHEN entity_id IS NULL THEN age ELSE max(age) OVER entity END AS first_age,
                   entity_id IS NOT NULL AND shape_id <> max(shape_id) OVER entity AS is_split
              FROM unnest(places) WITH ORDINALITY AS p (place, age), LATERAL (
                       SELECT entity_id, (shape).id AS shape_id, (shape).target,
                              CASE WHEN (shape).locks THEN outbox.slot_of((shape).entity, entity_id) END AS slot
                         FROM outbox.sql_edition_stage WHERE ctid = place OFFSET 0) AS s
            WINDOW entity AS (PARTITION BY entity_id, target)) AS staged;
END $$;

-- Writes the events of these rows in their order, and returns their number. Consecutive entities of one rule form a batch. The row
-- after the last is a missing one, which ends the last entity and batch.
CREATE OR REPLACE FUNCTION outbox.write_in_order(places tid[], may_be_outdated boolean) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    s outbox.sql_edition_stage;
    last outbox.sql_edition_stage;
    earlier outbox.sql_edition_stage[];     -- rows of the last one's entity
    c outbox.change;
    batch outbox.change[];
    batch_size bigint := 0;
    has_edits boolean := false;
    events bigint := 0;
BEGIN
    FOR s IN SELECT staged.* FROM unnest(places || NULL::tid) AS place
               LEFT JOIN LATERAL (SELECT * FROM outbox.sql_edition_stage WHERE ctid = place OFFSET 0) AS staged ON true LOOP
        IF s.entity_id = last.entity_id AND (s.shape).id = (last.shape).id THEN
            earlier := earlier || last;
        ELSIF last.entity_id IS NOT NULL THEN
            IF earlier IS NULL THEN
                c := outbox.only_change(last);
            ELSE
                c := outbox.net_change(earlier || last);
                earlier := NULL;
            END IF;
            IF c.operation IS NOT NULL THEN
                batch := batch || c;
                batch_size := batch_size + coalesce(octet_length(c.data), 0) + 10000;
                has_edits := has_edits OR c.edited IS NOT NULL AND (c.data IS NULL OR c.old_inputs IS NOT NULL);
            END IF;
            IF batch_size > 0 AND (s.entity_id IS NULL OR (s.shape).id <> (last.shape).id OR batch_size > 500000) THEN
                events := events + outbox.write_changes(last.shape, batch, has_edits, may_be_outdated AND (last.shape).locks);
                batch := NULL;
                batch_size := 0;
                has_edits := false;
            END IF;
        END IF;
        IF s.kind = 'event' THEN
            events := events + outbox.renumber(s.note[1]::bigint);
        END IF;
        last := s;
    END LOOP;
    RETURN events;
END $$;

-- Returns the number of events. Those for skipped changes come last.
--
-- If capture is off, it stays off, also for deferred triggers that are still to fire. That stages a row, and so causes another flush.
-- The last one finds nothing but that row.
CREATE OR REPLACE FUNCTION outbox.write_chain(first_row tid) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    staged record := outbox.staged_rows(first_row);
    plan record := outbox.plan_flush(staged.places);
    off CONSTANT text[] := CASE WHEN outbox.may_be_off() THEN outbox.off_note() END;
    ignored text := set_config('outbox.staged', '', true);
    events bigint;
    id bigint;
BEGIN
    ignored := outbox.lock_slots(plan.slots);
    events := outbox.write_in_order(plan.places, plan.may_be_outdated);
    FOREACH id IN ARRAY coalesce(staged.late, '{}') LOOP
        events := events + outbox.renumber(id);
    END LOOP;
    DELETE FROM outbox.sql_edition_stage WHERE ctid = ANY (plan.places) AND kind <> 'skipped';
    GET DIAGNOSTICS ignored := ROW_COUNT;
    IF ignored::bigint < cardinality(plan.places) THEN
        events := events + outbox.write_uncaptured(plan.places);
        DELETE FROM outbox.sql_edition_stage WHERE ctid = ANY (plan.places);
    END IF;
    IF off IS NOT NULL AND (first_row IS NULL OR off[2] IS NULL OR cardinality(plan.places) > 1) THEN
        ignored := outbox.turn_off(ARRAY[off[1], CASE WHEN first_row IS NOT NULL THEN 'at commit' END]);
    END IF;
    RETURN events;
END $$;

-- "first_row" is null before the commit. For a transaction with one change, the queries of write_chain() would cost more than the
-- event. The plans are generic, and must suit a table that has grown since they were made, so the callers turn enable_seqscan off.
CREATE OR REPLACE FUNCTION outbox.write_staged(first_row tid) RETURNS bigint
    LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan SET row_security = off AS $$
DECLARE
    s outbox.sql_edition_stage;
    c outbox.change;
BEGIN
    IF first_row = outbox.last_staged() THEN
        DELETE FROM outbox.sql_edition_stage WHERE ctid = first_row AND entity_id IS NOT NULL RETURNING * INTO s;
    END IF;
    IF s.entity_id IS NULL THEN
        RETURN outbox.write_chain(first_row);
    END IF;
    c := outbox.only_change(s);
    RETURN CASE WHEN set_config('outbox.staged', '', true) IS NULL OR c.operation IS NULL THEN 0
                WHEN NOT (s.shape).locks OR outbox.lock_slots(ARRAY[outbox.slot_of((s.shape).entity, s.entity_id)])
                THEN outbox.write_changes(s.shape, ARRAY[c], s.kind = 'item', false) END;
END $$;

-- It is a trigger of our own table, because a pending one on a user's table would block ALTER TABLE.
--
-- At the commit, it first only deletes the chain's row, and so is queued again, behind all other deferred triggers. The locks then
-- come after those of foreign keys, and cannot deadlock with them. If it fires inside another trigger, SET CONSTRAINTS has made it
-- immediate. That must not split an entity's event, so it is deferred again.
CREATE OR REPLACE FUNCTION outbox.flush_at_commit() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    ignored bigint;
BEGIN
    IF pg_trigger_depth() > 1 THEN
        SET CONSTRAINTS outbox.flush_at_commit DEFERRED;
        IF TG_OP = 'DELETE' THEN
            INSERT INTO outbox.sql_edition_chain VALUES (OLD.first);
        ELSE
            UPDATE outbox.sql_edition_chain SET first = first WHERE ctid = NEW.ctid;
        END IF;
    ELSIF TG_OP = 'DELETE' THEN
        ignored := outbox.write_staged(OLD.first);
    ELSE
        DELETE FROM outbox.sql_edition_chain WHERE ctid = NEW.ctid;
    END IF;
    RETURN NULL;
END $$;

IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'outbox.sql_edition_chain'::regclass) THEN
    CREATE CONSTRAINT TRIGGER flush_at_commit AFTER INSERT OR UPDATE OR DELETE ON outbox.sql_edition_chain INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION outbox.flush_at_commit();
    ALTER TABLE outbox.sql_edition_chain ENABLE ALWAYS TRIGGER flush_at_commit;
END IF;

CREATE OR REPLACE FUNCTION outbox.flush() RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN CASE WHEN outbox.last_staged() IS NULL AND (outbox.most_staged() <= 0 OR pg_current_xact_id_if_assigned() IS NULL) THEN 0
                ELSE outbox.write_staged(NULL) END;
END $$;
COMMENT ON FUNCTION outbox.flush IS 'Writes the events that wait for this transaction''s commit, and returns their number.';

-- An installed stub only refuses, and has another result type. A grant on that stub must not carry over.
IF pg_get_function_result(to_regprocedure('outbox.capture_off(text)')) = 'text' THEN
    DROP FUNCTION outbox.capture_off(text);
END IF;

-- It flushes first, or the previous state of a list would include the rows that are not captured.
CREATE OR REPLACE FUNCTION outbox.capture_off(reason text DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF octet_length(reason) > 1024 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'reason is too long', DETAIL = 'It may have 1024 bytes.',
            HINT = 'Say in a sentence why consumers will miss changes.';
    ELSIF outbox.off_note() IS NULL THEN
        PERFORM outbox.flush();
        PERFORM outbox.turn_off(ARRAY[reason]);
    END IF;
END $$;
COMMENT ON FUNCTION outbox.capture_off IS
    'Suppresses capture for the rest of the transaction. At commit, one outbox.uncaptured event per table reports that.';

