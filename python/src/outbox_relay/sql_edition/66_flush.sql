-- The flush: writes the events of the staged changes, at the commit or on request (src/capture/queue/merged_events.cpp).

-- "counts" has the numbers of skipped inserts, updates, deletes and truncations.
CREATE OR REPLACE FUNCTION outbox.write_uncaptured(shape jsonb, reason text, counts bigint[]) RETURNS int LANGUAGE sql AS $$
    INSERT INTO outbox.sql_edition_event (id, event_type, entity_type, initiator_id, initiator_type, headers, payload)
    SELECT outbox.next_id(), 'outbox.uncaptured', shape ->> 'entity', session_user, 'USER',
           nullif(jsonb_strip_nulls(jsonb_build_object('outbox-tenants', shape -> 'tenants')), '{}'),
           json_build_object('data', json_build_object('table', shape -> 'table', 'user', session_user, 'reason', reason,
                                                       'inserted', counts[1], 'updated', counts[2], 'deleted', counts[3],
                                                       'truncated', counts[4]), 'previous_attributes', '{}'::json)
    RETURNING 1
$$;

CREATE OR REPLACE FUNCTION outbox.without_place(versions outbox.row_version[], place int) RETURNS outbox.row_version[]
    LANGUAGE sql IMMUTABLE
RETURN versions[:place - 1] || versions[place + 1:];

-- The version that one change leaves is the one that the next finds, so the two cancel each other. That holds in any order, as
-- when a nested statement fires its trigger first, or two rows swap a deferrable key.
CREATE OR REPLACE FUNCTION outbox.net_change(changes outbox.sql_edition_stage[]) RETURNS outbox.change LANGUAGE plpgsql AS $$
DECLARE
    c outbox.change;
    s outbox.sql_edition_stage;
    befores outbox.row_version[] := '{}';
    afters outbox.row_version[] := '{}';
    edits outbox.list_edit[];
    place int;
    named text[];       -- the last initiator with an ID
BEGIN
    FOREACH s IN ARRAY changes LOOP
        c.initiator := ARRAY[s.initiator_id, s.initiator_type];
        named := CASE WHEN s.initiator_id IS NULL THEN named ELSE c.initiator END;
        IF s.kind = 'item' THEN
            edits := edits || s.edit;
            CONTINUE;
        END IF;
        c.row_initiator := c.initiator;
        IF (s.before).state IS NOT NULL THEN
            c.latest := s.before;
            place := array_position(afters, s.before);
            IF place IS NULL THEN befores := befores || s.before; ELSE afters := outbox.without_place(afters, place); END IF;
        END IF;
        IF (s.after).state IS NOT NULL THEN
            place := array_position(befores, s.after);
            IF place IS NULL THEN afters := afters || s.after; ELSE befores := outbox.without_place(befores, place); END IF;
        END IF;
    END LOOP;
    -- Only in a partitioned table can two rows have one ID. In another, DDL has changed the row between two of its versions.
    IF greatest(cardinality(befores), cardinality(afters)) > 1 AND pg_partition_root((s.shape ->> 'target')::oid) IS NOT NULL THEN
        RAISE cardinality_violation USING MESSAGE = format('several changed rows of table %s have the same entity_id', s.shape ->> 'table'),
            DETAIL = 'A coalescing rule cannot merge them into one event.',
            HINT = 'Make the columns of "entity_id" unique. This also happens if a row changes unseen between two of its changes.';
    END IF;
    c.shape := s.shape;
    c.edits := edits;
    c.before := CASE WHEN cardinality(befores) >= cardinality(afters) THEN befores[1] END;
    c.after := CASE WHEN cardinality(afters) >= cardinality(befores) THEN afters[cardinality(afters)] END;
    c.latest := coalesce(c.after, c.latest);
    c.initiator[1] := CASE WHEN named[2] = s.initiator_type THEN named[1] END;
    RETURN c;
END $$;

-- The changes are superseded if the entity has further ones, which DDL has given another shape.
CREATE OR REPLACE FUNCTION outbox.write_entity(changes outbox.sql_edition_stage[], key text[], is_superseded boolean) RETURNS int
    LANGUAGE plpgsql AS $$
DECLARE
    c outbox.change := outbox.net_change(changes);
    unchanged outbox.reading;
BEGIN
    IF is_superseded THEN
        c.shape := c.shape || '{"is_superseded": true}';
    END IF;
    IF cardinality(c.edits) > 1 THEN
        c.edits := ARRAY(SELECT (list, item, sum(sign))::outbox.list_edit FROM unnest(c.edits) GROUP BY list, item HAVING sum(sign) <> 0);
    END IF;
    IF c.edits <> '{}' AND coalesce((c.before).state, (c.after).state) IS NULL THEN
        unchanged := outbox.ask(c.shape, 'row', key);
        IF unchanged.fault <> '' THEN
            PERFORM outbox.skips(c.shape, 'UPDATE', unchanged.fault);
        END IF;
        c.before := unchanged.version;
        c.after := c.before;
        c.latest := c.before;
    END IF;
    RETURN outbox.write_change(c);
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

-- The places of the staged rows, newest first, and the slots to lock. Only a scan finds them all if something has changed the
-- setting, such as RESET ALL. At the commit, the chain then lacks its first row. An earlier flush does not know that row.
CREATE OR REPLACE FUNCTION outbox.staged_rows(first_row tid, OUT places tid[], OUT slots int[]) LANGUAGE plpgsql AS $$
BEGIN
    WITH RECURSIVE chain (place, previous, slot) AS (
        SELECT NULL::tid, outbox.last_staged(), NULL::int
        UNION
        SELECT s.* FROM chain, LATERAL (
            SELECT ctid, previous, CASE WHEN shape ? 'locks' THEN outbox.slot_of(shape ->> 'entity', entity_id) END
              FROM outbox.sql_edition_stage WHERE ctid = chain.previous AND transaction_id = pg_current_xact_id() OFFSET 0) AS s)
    SELECT array_agg(place), array_agg(slot) FILTER (WHERE slot IS NOT NULL) INTO places, slots FROM chain WHERE place IS NOT NULL;
    IF first_row = ANY (places) THEN
        RETURN;
    ELSIF first_row IS NULL AND outbox.most_staged() > coalesce(cardinality(places), 0)
          OR EXISTS (SELECT FROM outbox.sql_edition_stage WHERE ctid = first_row) THEN
        SELECT array_agg(ctid ORDER BY cmin::text::bigint DESC),
               array_agg(outbox.slot_of(shape ->> 'entity', entity_id)) FILTER (WHERE shape ? 'locks' AND entity_id IS NOT NULL)
          INTO places, slots FROM outbox.sql_edition_stage WHERE transaction_id = pg_current_xact_id();
    END IF;
END $$;

-- Returns the number of events. They are in the order of each entity's first change, and those for skipped changes come last.
-- If capture is off, it stays off until the commit.
CREATE OR REPLACE FUNCTION outbox.write_staged(first_row tid, is_commit boolean) RETURNS bigint
    LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    staged record := outbox.staged_rows(first_row);
    ignored text := set_config('outbox.staged', '', true);
    events bigint := 0;
    off text[];
    g record;
BEGIN
    ignored := outbox.lock_slots(staged.slots);
    FOR g IN
        WITH taken AS (DELETE FROM outbox.sql_edition_stage AS s USING unnest(staged.places) WITH ORDINALITY AS p (place, age)
                        WHERE s.ctid = place RETURNING s, kind, entity_id, event, shape, reason, operation, key, age)
        SELECT min(kind) AS kind, event, shape, reason, max(key) AS key,
               max(age) > min(max(age)) OVER (PARTITION BY entity_id, shape ->> 'target') AS is_superseded,
               array_agg(s ORDER BY age DESC) FILTER (WHERE entity_id IS NOT NULL) AS changes,
               ARRAY[count(*) FILTER (WHERE operation = 'INSERT'), count(*) FILTER (WHERE operation = 'UPDATE'),
                     count(*) FILTER (WHERE operation = 'DELETE'), count(*) FILTER (WHERE operation = 'TRUNCATE')] AS counts
          FROM taken WHERE kind NOT IN ('wait', 'flush')
         GROUP BY entity_id, event, shape, reason ORDER BY min(kind) = 'skipped', max(age) DESC
    LOOP
        off := CASE g.kind WHEN 'off' THEN ARRAY[g.reason] ELSE off END;
        events := events + CASE g.kind WHEN 'off' THEN 0
                                       WHEN 'event' THEN outbox.renumber(g.event)
                                       WHEN 'skipped' THEN outbox.write_uncaptured(g.shape, g.reason, g.counts)
                                       ELSE outbox.write_entity(g.changes, g.key, g.is_superseded) END;
    END LOOP;
    ignored := CASE WHEN off IS NOT NULL AND NOT is_commit THEN outbox.turn_off(off[1]) END;
    RETURN events;
END $$;

-- Most transactions change one entity, and for those, the queries of write_staged() would cost more than the event.
-- Returns false, and changes nothing, for any other transaction.
CREATE OR REPLACE FUNCTION outbox.write_only_entity(first_row tid) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    s outbox.sql_edition_stage;
    changes outbox.sql_edition_stage[];
    places tid[] := ARRAY[outbox.last_staged()];
    key text[];
    ignored text;
BEGIN
    LOOP
        SELECT * INTO s FROM outbox.sql_edition_stage WHERE ctid = places[1] AND transaction_id = pg_current_xact_id();
        IF s.first IS NULL THEN
            IF s.entity_id IS NULL OR s.entity_id <> (changes[1]).entity_id OR s.shape <> (changes[1]).shape THEN
                RETURN false;
            END IF;
            changes := array_prepend(s, changes);
            key := coalesce(key, s.key);
        END IF;
        EXIT WHEN s.previous IS NULL OR cardinality(places) = 20;
        places := array_prepend(s.previous, places);
    END LOOP;
    IF places[1] <> first_row OR s.entity_id IS NULL THEN
        RETURN false;
    END IF;
    DELETE FROM outbox.sql_edition_stage WHERE ctid = ANY (places);
    ignored := concat(set_config('outbox.staged', '', true),
                      CASE WHEN s.shape ? 'locks' THEN outbox.lock_slots(ARRAY[outbox.slot_of(s.shape ->> 'entity', s.entity_id)]) END);
    RETURN outbox.write_entity(changes, key, is_superseded => false) >= 0;
END $$;

CREATE OR REPLACE FUNCTION outbox.write_at_commit(first_row tid) RETURNS bigint
    LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN CASE WHEN NOT outbox.write_only_entity(first_row) THEN outbox.write_staged(first_row, is_commit => true) END;
END $$;

-- It is a trigger of the stage, because a pending one on a user's table would block ALTER TABLE.
--
-- The first row of a chain only stages the step "flush", whose trigger is then queued behind all other deferred triggers. So the
-- locks come after those of foreign keys, and cannot deadlock with them. If a trigger fires inside another, SET CONSTRAINTS has made
-- it immediate. That must not split an entity's event, so it is deferred again.
CREATE OR REPLACE FUNCTION outbox.flush_at_commit() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    step outbox.sql_edition_stage;
    ignored text;
BEGIN
    step.first := coalesce(NEW.first, NEW.ctid);
    step.kind := 'flush';
    IF pg_trigger_depth() > 1 THEN
        SET CONSTRAINTS outbox.flush_at_commit DEFERRED;
        step.kind := 'wait';
    ELSIF NEW.kind = 'flush' THEN
        ignored := outbox.write_at_commit(NEW.first);
        RETURN NULL;
    END IF;
    ignored := outbox.stage(step);
    RETURN NULL;
END $$;

IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'outbox.sql_edition_stage'::regclass) THEN
    CREATE CONSTRAINT TRIGGER flush_at_commit AFTER INSERT ON outbox.sql_edition_stage INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.previous IS NULL OR NEW.first IS NOT NULL) EXECUTE FUNCTION outbox.flush_at_commit();
    ALTER TABLE outbox.sql_edition_stage ENABLE ALWAYS TRIGGER flush_at_commit;
END IF;

CREATE OR REPLACE FUNCTION outbox.flush() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN CASE WHEN outbox.last_staged() IS NULL AND (outbox.most_staged() <= 0 OR pg_current_xact_id_if_assigned() IS NULL) THEN 0
                ELSE outbox.write_staged(NULL, is_commit => false) END;
END $$;
COMMENT ON FUNCTION outbox.flush IS 'Writes the events that wait for this transaction''s commit, and returns their number.';

-- Until version 1.6 it only refused, and had another result type. A grant on that must not carry over.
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
    ELSIF (outbox.off_row()).kind IS NULL THEN
        PERFORM outbox.flush();
        PERFORM outbox.turn_off(reason);
    END IF;
END $$;
COMMENT ON FUNCTION outbox.capture_off IS
    'Suppresses capture for the rest of the transaction. At commit, one outbox.uncaptured event per table reports that.';

