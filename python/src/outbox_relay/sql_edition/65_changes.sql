-- Changes: turns the versions of a row into its event (src/capture/plan/change.cpp and src/capture/event/tenants.cpp).
--
-- A row version is a composite value, so IS NULL on it would look at its fields. Its state is null exactly if it is missing.

IF to_regtype('outbox.reading') IS NULL THEN
    CREATE TYPE outbox.list_item AS (entity_id text, key text[], edit outbox.list_edit);
    CREATE TYPE outbox.reading AS (
        fault      text,        -- of the rule, if a migration has broken it since the write; else empty
        version    outbox.row_version,
        variant    text,
        enriched   text,        -- the members of "enrich"
        lists      text[]       -- one member for each list
    );
    -- The net change of one entity.
    CREATE TYPE outbox.change AS (
        shape         jsonb,
        before        outbox.row_version,
        after         outbox.row_version,
        latest        outbox.row_version,       -- the last that the row has been, if it is gone
        edits         outbox.list_edit[],
        row_initiator text[],                   -- the ID and type for an event that is no update
        initiator     text[],
        headers       jsonb
    );
END IF;

CREATE OR REPLACE FUNCTION outbox.ask(shape jsonb, question text, key text[], new_inputs text[] DEFAULT NULL,
                                      old_inputs text[] DEFAULT NULL, edits outbox.list_edit[] DEFAULT NULL) RETURNS outbox.reading
    LANGUAGE plpgsql AS $$
DECLARE
    answer record;
BEGIN
    EXECUTE 'SELECT outbox.' || (shape ->> 'reader') || '($1, $2, $3, $4, $5, $6) AS reading' INTO answer
      USING question, (shape ->> 'target')::oid::regclass, key, new_inputs, old_inputs, edits;
    RETURN answer.reading;
EXCEPTION WHEN data_exception THEN
    IF shape -> 'columns' = outbox.shape_of(outbox.tracking_of((shape ->> 'target')::oid)) -> 'columns' THEN
        RAISE;
    END IF;
    RETURN ROW('a column got another type after the write', NULL, NULL, NULL, NULL)::outbox.reading;
END $$;

-- The tenants that differ: workspace, project, both or null.
CREATE OR REPLACE FUNCTION outbox.other_tenants(one outbox.row_version, other outbox.row_version) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE WHEN one.state IS NULL OR other.state IS NULL THEN NULL
            WHEN one.workspace_id IS DISTINCT FROM other.workspace_id
            THEN CASE WHEN one.project_id IS DISTINCT FROM other.project_id THEN 'both' ELSE 'workspace' END
            WHEN one.project_id IS DISTINCT FROM other.project_id THEN 'project' END;

CREATE OR REPLACE FUNCTION outbox.operation_of(c outbox.change) RETURNS text LANGUAGE sql IMMUTABLE
RETURN CASE WHEN (c.before).state IS NULL THEN CASE WHEN (c.after).state < 2 THEN 'insert' END
            WHEN (c.after).state IS NULL THEN CASE WHEN (c.before).state < 2 THEN 'delete' END
            WHEN (c.after).state > (c.before).state THEN 'delete'
            WHEN (c.after).state = 2 THEN NULL
            WHEN jsonb_exists(c.shape, 'removes') AND outbox.other_tenants(c.before, c.after) IS NOT NULL
            THEN CASE WHEN jsonb_exists(c.shape -> 'verbs', 'update') THEN 'update' ELSE 'insert' END
            WHEN (c.before).news <> (c.after).news OR c.edits <> '{}' THEN 'update' END;

CREATE OR REPLACE FUNCTION outbox.changed_members(before text[], after text[]) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN (SELECT string_agg(was, ',') FROM unnest(before, after) AS m (was, member) WHERE was <> member);
END $$;

-- A deleted entity shows its lists as they were before the transaction.
CREATE OR REPLACE FUNCTION outbox.payload_of(c outbox.change, answers outbox.reading, previous_lists text[]) RETURNS text
    LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    has_both CONSTANT boolean := (c.before).state + (c.after).state IS NOT NULL;
    payload text;
BEGIN
    IF (c.after).state IS NULL AND previous_lists IS NOT NULL THEN
        answers.lists := ARRAY(SELECT coalesce(was, list) FROM unnest(previous_lists, answers.lists) AS l (was, list));
    END IF;
    payload := concat(
        '{"data":{', array_to_string(coalesce((c.after).members, (c.before).members) || answers.lists || answers.enriched, ','),
        '},"previous_attributes":{',
        CASE WHEN has_both THEN array_to_string(outbox.changed_members((c.before).members, (c.after).members) || previous_lists, ',') END,
        CASE WHEN has_both AND (c.after).excluded IS NOT NULL
             THEN concat('},"excluded_changes":[', outbox.changed_members((c.before).excluded, (c.after).excluded), ']}') ELSE '}}' END);
    RETURN CASE WHEN strpos(payload, chr(1)) = 0 THEN payload ELSE regexp_replace(payload, chr(1) || '[0-9a-f]+' || chr(1), '', 'g') END;
END $$;

CREATE OR REPLACE FUNCTION outbox.event_type_of(shape jsonb, variant text, operation text) RETURNS text LANGUAGE sql STABLE
RETURN coalesce(variant, shape ->> 'prefix') || '.' || (shape -> 'verbs' ->> operation);

-- The headers that keep each tenant from seeing what the other has (src/log/header_names.hpp). To the new tenant the row is
-- new, so its answers are made without the old row. To the former one it is deleted.
CREATE OR REPLACE FUNCTION outbox.tenant_headers(c outbox.change, operation text, answers outbox.reading, previous_lists text[])
    RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    shown CONSTANT outbox.row_version := coalesce(c.after, c.before);
    moved CONSTANT text := outbox.other_tenants(c.before, c.latest);
    moved_on text;
    current outbox.row_version;
    arrival outbox.reading := answers;
    former outbox.reading := answers;
BEGIN
    IF moved IS NOT NULL AND (c.after).state IS NOT NULL AND c.shape ? 'reader' THEN
        arrival := outbox.ask(c.shape, 'answers', shown.key, (c.after).inputs, NULL);
        arrival.lists := answers.lists;
        former := outbox.ask(c.shape, 'answers', shown.key, NULL, (c.before).inputs);
    END IF;
    IF c.shape ? 'locks' AND c.shape ?| '{has_key, is_superseded}' THEN     -- the row may have moved again before the answers
        current := (outbox.ask(c.shape, 'row', shown.key)).version;
        moved_on := CASE WHEN current.state IS NOT NULL THEN outbox.other_tenants(shown, current)
                         WHEN c.shape ? 'is_superseded' THEN c.shape ->> 'tenants' ELSE moved END;
    END IF;
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'outbox-moved', moved, 'outbox-moved-on', moved_on,
        'outbox-arrival-event-type', nullif(outbox.event_type_of(c.shape, arrival.variant, operation),
                                            outbox.event_type_of(c.shape, answers.variant, operation)),
        'outbox-arrival-payload', CASE WHEN arrival.enriched <> answers.enriched THEN outbox.payload_of(c, arrival, previous_lists) END))
        || CASE WHEN c.shape ? 'removes' AND (moved IS NOT NULL OR moved_on IS NOT NULL AND operation = 'delete')
                THEN outbox.removal_headers(outbox.event_type_of(c.shape, former.variant, 'delete'), (c.before).entity_id,
                                            (c.before).ordering_key, (c.before).workspace_id, (c.before).project_id, (c.before).identity)
                ELSE '{}' END;
END $$;

-- Returns the number of events. The caller holds the entity's lock.
CREATE OR REPLACE FUNCTION outbox.write_change(c outbox.change) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    operation text;
    shown outbox.row_version;
    answers outbox.reading;
    previous_lists text[];
    event_type text;
    payload json;
    id bigint;
BEGIN
    c.latest := coalesce(c.latest, c.after);
    -- A row outside the condition does not count, and neither does a soft-deleted one, unless its return must be an update.
    IF (c.before).state = 3 OR (c.before).state = 2 AND c.shape -> 'verbs' ? 'insert' THEN
        c.before := NULL;
    END IF;
    IF (c.after).state = 3 THEN
        c.after := NULL;
    END IF;
    operation := outbox.operation_of(c);
    IF (c.shape -> 'verbs' ? operation) IS NOT TRUE THEN
        RETURN 0;
    END IF;
    shown := coalesce(c.after, c.before);
    IF c.shape ? 'reader' THEN
        answers := outbox.ask(c.shape, 'answers', shown.key, (c.after).inputs, (c.before).inputs);
        IF answers.fault <> '' THEN
            PERFORM outbox.skips(c.shape, upper(operation), answers.fault);
            RETURN 0;
        END IF;
        previous_lists := CASE WHEN c.edits <> '{}' AND (c.before).state IS NOT NULL
                               THEN (outbox.ask(c.shape, 'previous', shown.key, edits => c.edits)).lists END;
    END IF;
    IF c.shape ? 'tenants' AND (outbox.other_tenants(c.before, c.latest) IS NOT NULL OR c.shape ?| '{has_key, is_superseded}') THEN
        c.headers := nullif(coalesce(c.headers, '{}') || outbox.tenant_headers(c, operation, answers, previous_lists), '{}');
    END IF;
    event_type := outbox.event_type_of(c.shape, answers.variant, operation);
    IF octet_length(event_type) > 255 THEN
        PERFORM outbox.check_event_type(event_type);
    END IF;
    c.initiator := coalesce(CASE WHEN operation <> 'update' THEN c.row_initiator END, c.initiator);
    payload := outbox.payload_of(c, answers, previous_lists);
    id := outbox.next_id();
    INSERT INTO outbox.sql_edition_event (id, event_type, entity_type, schema_version, entity_id, ordering_key, workspace_id,
                                          project_id, initiator_id, initiator_type, headers, payload)
    VALUES (id, event_type, c.shape ->> 'entity', c.shape ->> 'schema_version', shown.entity_id, shown.ordering_key,
            shown.workspace_id, shown.project_id, c.initiator[1], c.initiator[2], c.headers, payload);
    RETURN 1;
END $$;

-- For a change that does not wait for the commit, and for a snapshot. No other transaction can see a new row with a key of its
-- own, so it needs no lock.
CREATE OR REPLACE FUNCTION outbox.lock_and_write(c outbox.change) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    shown CONSTANT outbox.row_version := coalesce(c.after, c.before);
BEGIN
    IF c.shape ?& '{locks, coalesces}' THEN
        PERFORM outbox.lock_slots(ARRAY[outbox.slot_of(c.shape ->> 'entity', shown.entity_id)]);
    ELSIF c.shape ? 'locks' AND ((c.before).state IS NOT NULL OR shown.ordering_key IS NOT NULL OR NOT c.shape ? 'has_key') THEN
        PERFORM outbox.lock_key_now(c.shape ->> 'entity', coalesce(shown.ordering_key, shown.entity_id, ''));
    END IF;
    RETURN outbox.write_change(c);
END $$;

-- A trigger calls this for each row. A change of the key is the delete of one entity and the insert of another.
CREATE OR REPLACE FUNCTION outbox.capture_versions(shape jsonb, before outbox.row_version, after outbox.row_version,
                                                   initiator_id text, initiator_type text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    entity_id CONSTANT text := coalesce(after.entity_id, before.entity_id);
BEGIN
    IF NOT shape ? 'coalesces' THEN
        IF before.entity_id <> after.entity_id AND shape ? 'has_key' AND shape -> 'verbs' ?& '{insert, delete}' THEN
            PERFORM outbox.lock_and_write((shape, before, NULL, after, NULL, NULL, ARRAY[initiator_id, initiator_type], NULL));
            before := NULL;
        END IF;
        RETURN outbox.lock_and_write((shape, before, after, NULL, NULL, NULL, ARRAY[initiator_id, initiator_type], NULL));
    ELSIF before.state + after.state IS NOT NULL AND before.entity_id IS DISTINCT FROM after.entity_id THEN
        PERFORM outbox.capture_versions(shape, before, NULL, initiator_id, initiator_type);
        RETURN outbox.capture_versions(shape, NULL, after, initiator_id, initiator_type);
    END IF;
    RETURN CASE WHEN entity_id IS NOT NULL THEN outbox.stage(
        (NULL, 'row', shape, entity_id, before, after, NULL, NULL, initiator_id, initiator_type, NULL, NULL, NULL, NULL, NULL)) END;
END $$;

-- A list's trigger calls this for each row.
CREATE OR REPLACE FUNCTION outbox.capture_items(shape jsonb, removed outbox.list_item, added outbox.list_item, initiator_id text,
                                                initiator_type text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    item outbox.list_item;
    place text;
BEGIN
    IF removed.entity_id = added.entity_id AND (removed.edit).item = (added.edit).item THEN
        RETURN NULL;
    END IF;
    FOREACH item IN ARRAY ARRAY[removed, added] LOOP
        place := CASE WHEN item.entity_id IS NOT NULL THEN outbox.stage(
            (NULL, 'item', shape, item.entity_id, NULL, NULL, item.key, item.edit, initiator_id, initiator_type,
             NULL, NULL, NULL, NULL, NULL)) END;
    END LOOP;
    RETURN place;
END $$;
