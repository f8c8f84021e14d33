-- Changes: turns the versions of a row into its event (src/capture/plan/change.cpp and src/capture/event/tenants.cpp).
--
-- A row version is a composite value, so IS NULL on it would look at its fields. Its state is null exactly if it is missing.
--
-- PL/pgSQL prepares each expression again in every transaction, with all its branches. Rare cases are therefore behind an IF.

IF to_regtype('outbox.reading') IS NULL THEN
    -- An event, but for what the reader adds. If only a list has changed, it has just the first fields until the row is read.
    CREATE TYPE outbox.change AS (
        operation    int,       -- the place of its verb in the shape
        key          text[],
        edits        outbox.list_edit[],
        edited       text[],    -- the lists that they belong to
        initiator    text[],
        new_inputs   text[],    -- each is null if its row is missing
        old_inputs   text[],
        entity_id    text,
        entity_key   text,
        ordering_key text,
        workspace_id text,
        project_id   text,
        identity     text,
        data         text,
        previous     text,      -- each member follows a comma
        ending       text,      -- the rest of the payload
        moved        text,      -- see other_tenants()
        former       outbox.row_version     -- the old row of a move or a delete, without its values
    );
    CREATE TYPE outbox.reading AS (
        fault          text,        -- of the rule, if a migration has broken it since the write
        version        outbox.row_version,
        template       text,        -- of that version, because DDL may have followed the change
        variant        text,
        enriched       text,        -- the members of "enrich"
        lists          text[],      -- one member for each list
        previous_lists text[]       -- null for a list without edits
    );
END IF;

-- Gives one reading for each change, or only one with a fault. Starting the reader's query costs far more than a further change.
CREATE OR REPLACE FUNCTION outbox.ask(shape outbox.shape, question text, changes outbox.change[], OUT readings outbox.reading[])
    LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE 'SELECT outbox.' || shape.reader || '($1, $2, $3, $4)' INTO readings USING question, shape.target, changes, shape.id;
END $$;

-- The tenants that differ: workspace, project, both or null.
CREATE OR REPLACE FUNCTION outbox.other_tenants(workspace text, project text, other outbox.row_version) RETURNS text
    LANGUAGE sql IMMUTABLE
RETURN CASE WHEN workspace IS DISTINCT FROM other.workspace_id
            THEN CASE WHEN project IS DISTINCT FROM other.project_id THEN 'both' ELSE 'workspace' END
            WHEN project IS DISTINCT FROM other.project_id THEN 'project' END;

-- Compares two versions. "previous" has the old members that differ, and is_news tells whether one of them is watched.
CREATE OR REPLACE FUNCTION outbox.difference(shape outbox.shape, before text[], after text[], details_before text[],
                                             details_after text[], OUT previous text, OUT is_news boolean)
    LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    FOR i IN 1 .. cardinality(before) LOOP
        IF before[i] IS DISTINCT FROM after[i] OR details_before[i] IS DISTINCT FROM details_after[i] THEN
            previous := concat(previous, split_part(shape.template, '%s', i), coalesce(before[i], 'null'));
            is_news := is_news OR substr(shape.watched, i, 1) = '1';
        END IF;
    END LOOP;
END $$;

-- With "excluded_changes", a column's digest follows its name and a control character that JSON cannot contain.
CREATE OR REPLACE FUNCTION outbox.excluded_changes(before text[], after text[]) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN (SELECT concat('},"excluded_changes":[', string_agg(split_part(was, chr(1), 1), ','), ']}')
              FROM unnest(before, after) AS u (was, digest) WHERE was <> digest);
END $$;

-- The operation is null if there is no event. "latest" is the last that the row has been, if it is gone. "row_initiator" replaces
-- the initiator of an event that is no update.
CREATE OR REPLACE FUNCTION outbox.change_of(shape outbox.shape, before outbox.row_version, after outbox.row_version,
                                            initiator text[], latest outbox.row_version DEFAULT NULL, row_initiator text[] DEFAULT NULL,
                                            edits outbox.list_edit[] DEFAULT NULL, edited text[] DEFAULT NULL)
    RETURNS outbox.change LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    operation int;
    moved text;
    former outbox.row_version;
    previous text;
    is_news boolean;
    ending text;
    shown outbox.row_version;
BEGIN
    -- A row outside the condition does not count, and neither does a soft-deleted one, unless its return must be an update.
    IF before.state IS NULL OR before.state = 3 OR before.state = 2 AND shape.verbs[1] <> '' THEN
        before := NULL;
        operation := CASE WHEN after.state < 2 THEN 1 END;
    ELSIF after.state < 3 THEN
        moved := outbox.other_tenants(before.workspace_id, before.project_id, after);
        IF before.members <> after.members OR before.details <> after.details THEN
            SELECT * INTO previous, is_news FROM outbox.difference(shape, before.members, after.members, before.details, after.details);
        END IF;
        operation := CASE WHEN after.state > before.state THEN 3
                          WHEN after.state = 2 THEN NULL
                          WHEN moved IS NOT NULL AND shape.removes THEN CASE WHEN shape.verbs[2] = '' THEN 1 ELSE 2 END
                          WHEN is_news OR before.unshown <> after.unshown OR edited IS NOT NULL THEN 2 END;
        IF shape.watched LIKE '%+' THEN
            ending := outbox.excluded_changes(before.unshown, after.unshown);
        END IF;
    ELSE
        moved := outbox.other_tenants(before.workspace_id, before.project_id, coalesce(after, latest, before));
        after := NULL;
        operation := CASE WHEN before.state < 2 THEN 3 END;
    END IF;
    IF operation IS NULL OR shape.verbs[operation] = '' THEN
        RETURN NULL;
    ELSIF moved IS NOT NULL OR operation = 3 THEN
        former := before;
        former.members := NULL;
    END IF;
    shown := coalesce(after, before);
    RETURN (operation, shown.key, edits, edited, coalesce(CASE WHEN operation <> 2 THEN row_initiator END, initiator), after.inputs,
            before.inputs, shown.entity_id, shown.entity_key, shown.ordering_key, shown.workspace_id, shown.project_id,
            shown.identity, format(shape.template, VARIADIC array_replace(shown.members, NULL, 'null')), previous, ending, moved,
            former)::outbox.change;
END $$;

-- A deleted entity shows its lists as they were before the transaction, and a new one has no previous lists.
CREATE OR REPLACE FUNCTION outbox.payload_of(c outbox.change, r outbox.reading) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    payload text;
BEGIN
    IF r.previous_lists IS NOT NULL THEN
        IF c.new_inputs IS NULL THEN
            r.lists := ARRAY(SELECT coalesce(was, list) FROM unnest(r.previous_lists, r.lists) AS l (was, list));
        ELSIF c.old_inputs IS NOT NULL THEN
            c.previous := concat(c.previous, ',' || nullif(array_to_string(r.previous_lists, ','), ''));
        END IF;
    END IF;
    payload := concat('{"data":{', concat_ws(',', nullif(substr(c.data, 2), ''), nullif(array_to_string(r.lists, ','), ''), r.enriched),
                      '},"previous_attributes":{', substr(c.previous, 2), coalesce(c.ending, '}}'));
    IF octet_length(payload) > 2 * outbox.max_list_items() THEN
        IF octet_length(payload) > outbox.max_event_size() OR outbox.has_long_list(r.lists || r.previous_lists) THEN
            RETURN outbox.shortened(payload::json, outbox.names_of_members(c.identity)::text,
                                    ARRAY(SELECT outbox.name_in(list)::json #>> '{}' FROM unnest(r.lists) AS list));
        END IF;
    END IF;
    RETURN payload;
END $$;

CREATE OR REPLACE FUNCTION outbox.event_type_of(shape outbox.shape, variant text, operation int) RETURNS text LANGUAGE sql IMMUTABLE
RETURN coalesce(variant, shape.prefix) || '.' || shape.verbs[operation];

-- The headers that keep each tenant from seeing what the other has (src/log/header_names.hpp). To the new tenant the row is
-- new, so its answers are made without the old row. To the former one it is deleted.
--
-- With may_be_outdated, the row may have changed again before the answers were read, and so may have left the event's tenant.
CREATE OR REPLACE FUNCTION outbox.tenant_headers(shape outbox.shape, c outbox.change, r outbox.reading, may_be_outdated boolean)
    RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    sides outbox.change[] := ARRAY[c, c];
    answers outbox.reading[] := ARRAY[r, r];
    arrival outbox.reading := r;
    current outbox.row_version;
    moved_on text;
BEGIN
    IF c.moved IS NOT NULL AND c.new_inputs IS NOT NULL AND shape.reader IS NOT NULL THEN
        sides[1].old_inputs := NULL;
        sides[2].new_inputs := NULL;
        answers := outbox.ask(shape, 'answers', sides);
        arrival.enriched := (answers[1]).enriched;
    END IF;
    IF may_be_outdated THEN
        current := ((outbox.ask(shape, 'row', ARRAY[c]))[1]).version;
        moved_on := CASE WHEN current.state IS NOT NULL THEN outbox.other_tenants(c.workspace_id, c.project_id, current)
                         WHEN shape.coalesces AND c.new_inputs IS NOT NULL THEN shape.tenants ELSE c.moved END;
    END IF;
    RETURN nullif(jsonb_strip_nulls(jsonb_build_object(
        'outbox-moved', c.moved, 'outbox-moved-on', moved_on,
        'outbox-arrival-event-type', nullif(outbox.event_type_of(shape, (answers[1]).variant, c.operation),
                                            outbox.event_type_of(shape, r.variant, c.operation)),
        'outbox-arrival-payload', CASE WHEN arrival.enriched <> r.enriched THEN outbox.payload_of(c, arrival)::text END))
        || CASE WHEN shape.removes AND (c.moved IS NOT NULL OR moved_on IS NOT NULL AND c.operation = 3)
                THEN outbox.removal_headers(outbox.event_type_of(shape, (answers[2]).variant, 3), (c.former).entity_id,
                                            (c.former).ordering_key, (c.former).workspace_id, (c.former).project_id, (c.former).identity)
                ELSE '{}' END, '{}');
END $$;

-- Returns the number of events. The caller holds the entities' locks.
CREATE OR REPLACE FUNCTION outbox.write_changes(shape outbox.shape, changes outbox.change[], has_edits boolean, may_be_outdated boolean,
                                                given_headers jsonb DEFAULT NULL) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    readings outbox.reading[] := CASE WHEN shape.reader IS NOT NULL
                                      THEN outbox.ask(shape, CASE WHEN has_edits THEN 'edits' ELSE 'answers' END, changes) END;
    place int := 0;
    events int := 0;
    c outbox.change;
    r outbox.reading;
    headers jsonb;
    event_type text;
    payload json;
    id bigint;
BEGIN
    FOREACH c IN ARRAY changes LOOP
        place := place + 1;
        r := readings[least(place, cardinality(readings))];
        IF r.fault IS NOT NULL THEN
            PERFORM outbox.skips(shape, ('{INSERT, UPDATE, DELETE}'::text[])[c.operation], r.fault);
            CONTINUE;
        ELSIF c.data IS NULL THEN
            shape.template := r.template;
            c := outbox.change_of(shape, r.version, r.version, c.initiator, edited => c.edited);
            CONTINUE WHEN c.operation IS NULL;
        END IF;
        headers := given_headers;
        IF c.moved IS NOT NULL OR may_be_outdated AND shape.tenants IS NOT NULL THEN
            headers := outbox.tenant_headers(shape, c, r, may_be_outdated);
        END IF;
        event_type := outbox.event_type_of(shape, r.variant, c.operation);
        IF octet_length(event_type) > 255 THEN
            PERFORM outbox.check_event_type(event_type);
        END IF;
        payload := outbox.payload_of(c, r);
        id := outbox.next_id();
        INSERT INTO outbox.sql_edition_event (id, event_type, entity_type, schema_version, entity_id, ordering_key, workspace_id,
                                              project_id, initiator_id, initiator_type, headers, payload)
        VALUES (id, event_type, shape.entity, shape.schema_version, c.entity_id, c.ordering_key, c.workspace_id, c.project_id,
                c.initiator[1], c.initiator[2], headers, payload);
        events := events + 1;
    END LOOP;
    RETURN events;
END $$;

-- For a change that does not wait for the commit, and for a snapshot, which has a header. No other transaction can see a new row
-- with a key of its own, so it needs no lock. The settings are those of write_staged().
CREATE OR REPLACE FUNCTION outbox.lock_and_write(shape outbox.shape, c outbox.change, headers jsonb DEFAULT NULL) RETURNS int
    LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan SET row_security = off AS $$
BEGIN
    IF c.operation IS NULL THEN
        RETURN 0;
    ELSIF shape.locks AND shape.coalesces THEN
        PERFORM outbox.lock_slots(ARRAY[outbox.slot_of(shape.entity, coalesce(c.entity_key, c.entity_id))]);
    ELSIF shape.locks AND (c.old_inputs IS NOT NULL OR c.ordering_key IS NOT NULL OR NOT shape.has_key) THEN
        PERFORM outbox.lock_key_now(shape.entity, coalesce(c.ordering_key, c.entity_id, ''));
    END IF;
    RETURN outbox.write_changes(shape, ARRAY[c], false, shape.locks AND shape.has_key AND headers IS NULL, headers);
END $$;

-- A trigger calls this for each row. A change of the key is the delete of one entity and the insert of another.
CREATE OR REPLACE FUNCTION outbox.capture_versions(shape outbox.shape, before outbox.row_version, after outbox.row_version,
                                                   initiator text[]) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    IF NOT shape.coalesces THEN
        IF before.entity_id <> after.entity_id AND shape.has_key AND shape.verbs[1] <> '' AND shape.verbs[3] <> '' THEN
            PERFORM outbox.lock_and_write(shape, outbox.change_of(shape, before, NULL, initiator, latest => after));
            before := NULL;
        END IF;
        RETURN outbox.lock_and_write(shape, outbox.change_of(shape, before, after, initiator));
    ELSIF before.state + after.state IS NOT NULL AND before.entity_id IS DISTINCT FROM after.entity_id THEN
        PERFORM outbox.capture_versions(shape, before, NULL, initiator);
        RETURN outbox.capture_versions(shape, NULL, after, initiator);
    END IF;
    RETURN outbox.stage('row', shape, before, after, initiator);
END $$;

-- A list's trigger calls this for each row.
CREATE OR REPLACE FUNCTION outbox.capture_items(shape outbox.shape, removed outbox.list_item, added outbox.list_item, initiator text[])
    RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    IF removed.entity_id IS NOT NULL THEN
        IF removed.entity_id = added.entity_id AND (removed.edit).item = (added.edit).item THEN
            RETURN NULL;
        END IF;
        PERFORM outbox.stage('item', shape, initiator => initiator, item => removed);
    END IF;
    RETURN CASE WHEN added.entity_id IS NOT NULL THEN outbox.stage('item', shape, initiator => initiator, item => added) END;
END $$;

