
-- Schema versions: the contracts of rules, and registered schemas.

CREATE OR REPLACE FUNCTION outbox.schema_breaks(old jsonb, new jsonb, path text DEFAULT NULL)
    RETURNS TABLE (member text, change text, becomes_nullable boolean)
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    compared CONSTANT text[] := '{type, enum, properties, required, else, items}';
    old_types jsonb := '[]' || (old -> 'type');
    new_types jsonb := '[]' || (new -> 'type');
BEGIN
    IF new IS NULL THEN
        RETURN QUERY SELECT path, 'is removed', false;
    ELSIF old_types - 'null' IS DISTINCT FROM new_types - 'null' OR old - compared <> new - compared
          OR old ? 'enum' AND NOT new ? 'enum' THEN
        RETURN QUERY SELECT path, format('changes from %s to %s', VARIADIC ARRAY(
            SELECT coalesce(CASE WHEN s ? 'enum' THEN 'enum' END, s ->> 'format', s ->> 'description', s -> 'type' ->> 0, 'any JSON')
              FROM unnest(ARRAY[old, new]) AS s)), false;
    ELSIF new_types ? 'null' AND NOT old_types ? 'null' THEN
        RETURN QUERY SELECT path, 'becomes nullable', true;
    ELSIF old ? 'items' THEN
        RETURN QUERY SELECT * FROM outbox.schema_breaks(old #> '{items, anyOf, 0}', new #> '{items, anyOf, 0}', path || '[]');
    ELSE
        RETURN QUERY
        SELECT path, format('loses the value "%s"', value), false
          FROM jsonb_array_elements_text(old -> 'enum') WHERE NOT new -> 'enum' ? value
        UNION ALL
        SELECT below.*
          FROM jsonb_each(old -> 'properties'),
               outbox.schema_breaks(value, new -> 'properties' -> key, concat_ws('.', path, key)) AS below;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.schema_breaks IS
    'Internal. Compares two results of outbox.payload_schema(), and lists the changes that could break a consumer.';

-- It reads only its arguments. It is SECURITY DEFINER so that a grant on it needs none on outbox.schema_breaks().
CREATE OR REPLACE FUNCTION outbox.breaking_changes(old jsonb, new jsonb, path text DEFAULT NULL) RETURNS SETOF text
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT format('%s %s', member, change) FROM outbox.schema_breaks($1, $2, $3)
$$;
COMMENT ON FUNCTION outbox.breaking_changes IS 'Internal. Returns the rows of outbox.schema_breaks() as sentences.';

-- A stored schema also has the entity, as "x-entity". One without it is from before release 2.0, and may have secret columns that
-- the rule hides. So the version after it is never refused.
--
-- The library reads the error's CONSTRAINT: while a transaction has only dropped NOT NULL, rows without nulls can be captured.
CREATE OR REPLACE FUNCTION outbox.record_contract(tracked regclass) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    table_name CONSTANT text := tracked;
    old outbox.schema_history;
    new outbox.schema_history;
    baseline outbox.schema_history;
    own_xid CONSTANT bigint := pg_current_xact_id()::text;
    is_net_compatible boolean := false;
    level text;
    problem text;
    only_nullability boolean;
BEGIN
    SELECT prefix, contract, jsonb_object_agg(event_type, operation ORDER BY operation = 'truncate', operation),
           outbox.payload_schema(tracked) || jsonb_build_object('x-entity', min(entity))
      INTO new.name, level, new.event_types, new.schema FROM outbox.captured_types_of(tracked) GROUP BY 1, 2;
    -- The other rules are read only if another table has had the prefix.
    IF EXISTS (SELECT FROM outbox.schema_history WHERE source = 'rule' AND name = new.name AND target IS DISTINCT FROM table_name) THEN
        SELECT target INTO problem FROM outbox.captured_types() WHERE prefix = new.name AND target <> tracked AND contract IS NOT NULL;
        IF FOUND THEN
            RAISE duplicate_object USING MESSAGE = format('table %s already has a contract for the prefix "%s"', problem, new.name),
                  HINT = 'Give each table with a contract its own "prefix".';
        END IF;
    END IF;
    SELECT * INTO old FROM outbox.schema_history WHERE (source = 'rule' AND name = new.name OR target = table_name)
     ORDER BY created_at DESC LIMIT 1;
    UPDATE outbox.schema_history SET target = table_name
     WHERE source = 'rule' AND name = new.name AND target IS DISTINCT FROM table_name;
    IF (new.schema - ARRAY(SELECT 'x-entity' WHERE NOT old.schema ? 'x-entity'), new.event_types) = (old.schema, old.event_types) THEN
        UPDATE outbox.schema_history SET schema = new.schema
         WHERE (source, name, version) = ('rule', old.name, old.version) AND schema <> new.schema;
        RETURN;
    END IF;
    -- A tool that resets a database drops the table, and replays its migrations from the first version on.
    IF NOT old.schema ? 'x-entity'
       OR old.target IS NULL AND coalesce((SELECT sum(pg_relation_size(relid)) FROM pg_partition_tree(tracked)), pg_relation_size(tracked)) = 0
          AND EXISTS (SELECT FROM outbox.schema_history
                       WHERE source = 'rule' AND name = new.name AND schema - 'x-entity' = new.schema - 'x-entity') THEN
        level := 'versioned';
    END IF;
    -- It is enough to be compatible with the newest version from before this transaction, so an added column can still be hidden.
    FOR baseline IN
        SELECT h.* FROM outbox.schema_history AS h,
               LATERAL (SELECT (h.xmin::text::bigint - own_xid) & 4294967295) AS x (distance)
         WHERE (source = 'rule' AND name = new.name OR target = table_name) AND level = 'compatible'
           AND CASE WHEN created_at < transaction_timestamp() OR distance >= 2147483648 THEN true
                    ELSE pg_xact_status((own_xid + distance)::text::xid8) <> 'in progress' END
         ORDER BY created_at DESC LIMIT 1
    LOOP
        is_net_compatible := new.event_types ?& ARRAY(SELECT jsonb_object_keys(baseline.event_types))
                             AND NOT EXISTS (SELECT FROM outbox.breaking_changes(baseline.schema, new.schema));
    END LOOP;
    IF level = 'compatible' AND old.version IS NOT NULL AND NOT is_net_compatible THEN
        WITH changes AS (
            SELECT *, 1 AS part FROM outbox.schema_breaks(old.schema - 'x-entity', new.schema - 'x-entity') WITH ORDINALITY
            UNION ALL
            SELECT 'the entity', format('changes from %s to %s', old.schema -> 'x-entity', new.schema -> 'x-entity'), false, 0, 0
             WHERE old.schema -> 'x-entity' <> new.schema -> 'x-entity'
            UNION ALL
            SELECT 'event type ' || type, 'is removed', false, place, 2
              FROM jsonb_object_keys(old.event_types) WITH ORDINALITY AS t (type, place) WHERE NOT new.event_types ? type
        )
        -- A column is in both data and previous_attributes, and is reported once.
        SELECT string_agg(format('%s %s', member, change), '; ' ORDER BY part, ordinality),
               bool_and(becomes_nullable) INTO problem, only_nullability
          FROM changes AS c
         WHERE NOT EXISTS (SELECT FROM changes AS same
                            WHERE same.member = 'data' || substring(c.member FROM '^previous_attributes(.*)') AND same.change = c.change);
    END IF;
    IF problem IS NOT NULL THEN
        RAISE dependent_objects_still_exist USING MESSAGE = format('this change would break consumers of table %s: %s', tracked, problem),
              CONSTRAINT = CASE WHEN only_nullability THEN 'not null' ELSE 'contract' END,
              HINT = 'Once consumers are ready, set "contract" to "versioned" with outbox.alter_rule(), make the change, and set it back.';
    END IF;
    INSERT INTO outbox.schema_history
    SELECT 'rule', new.name, coalesce(max(version), 0) + 1, table_name, new.event_types, new.schema, greatest(clock_timestamp(), old.created_at + '1 us')
      FROM outbox.schema_history WHERE source = 'rule' AND name = new.name;
END
$$;
COMMENT ON FUNCTION outbox.record_contract IS
    'Internal. Adds a schema version if the payload of the table has changed, or refuses the change.';

CREATE OR REPLACE FUNCTION outbox.check_schema(schema jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_schema';
COMMENT ON FUNCTION outbox.check_schema IS
    'Internal. Raises an error if the schema is invalid, and makes sessions reload the registered schemas.';

CREATE OR REPLACE FUNCTION outbox.register_schema(event_type text, schema jsonb) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET session_replication_role = origin AS $$
DECLARE
    newest outbox.schema_history;
BEGIN
    IF coalesce(octet_length(event_type), 0) NOT BETWEEN 1 AND 255 OR jsonb_typeof(schema) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.register_schema() needs an event type of 1 to 255 bytes and a JSON object',
              HINT = 'To unregister a schema, pass SQL NULL.';
    END IF;
    PERFORM outbox.check_schema(schema);
    LOCK outbox.schema_history IN SHARE UPDATE EXCLUSIVE MODE;
    SELECT * INTO newest FROM outbox.schema_history WHERE source = 'emit' AND name = event_type ORDER BY version DESC LIMIT 1;
    IF newest.schema IS DISTINCT FROM schema THEN
        newest.version := coalesce(newest.version, 0) + 1;
        INSERT INTO outbox.schema_history VALUES ('emit', event_type, newest.version, NULL, jsonb_build_object(event_type, 'emit'), $2);
    END IF;
    RETURN newest.version;
END
$$;
COMMENT ON FUNCTION outbox.register_schema IS
    'Makes outbox.emit() validate payloads of this type; null unregisters it. Returns the version.';

CREATE OR REPLACE FUNCTION outbox.event_schema(event_type text, version integer DEFAULT NULL) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    schemas jsonb;
BEGIN
    SELECT jsonb_agg(DISTINCT CASE operation WHEN 'emit' THEN schema ELSE outbox.published_schema(schema, operation, key) END) INTO schemas
      FROM (SELECT operation, outbox.payload_schema(target), target::text FROM outbox.captured_types() AS c
             WHERE c.event_type = $1 AND $2 IS NULL
            UNION ALL
            SELECT event_types ->> $1, schema, target FROM outbox.schema_history AS h WHERE event_types ? $1 AND h.version = $2
            UNION ALL
            (SELECT source, schema, NULL FROM outbox.schema_history AS h WHERE source = 'emit' AND name = $1 AND $2 IS NULL ORDER BY h.version DESC LIMIT 1)
           ) AS found (operation, schema, table_name)
      LEFT JOIN LATERAL (SELECT rule -> 'entity_id' FROM outbox.rules WHERE target = to_regclass(table_name) LIMIT 1) AS r (key) ON true
     WHERE schema IS NOT NULL;
    IF schemas IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('event type "%s" has no schema%s', $1, ' of version ' || $2),
              HINT = CASE WHEN $2 IS NULL THEN 'Use the type of a captured event, such as orders.created, or call outbox.register_schema().'
                          ELSE 'outbox.schema_history lists the versions. A rule records them only if it has a "contract".' END;
    END IF;
    RETURN outbox.any_schema_of(schemas);
END
$$;
COMMENT ON FUNCTION outbox.event_schema IS
    'Returns the JSON Schema (draft-07) of the payload: the current one, or a recorded version.';
