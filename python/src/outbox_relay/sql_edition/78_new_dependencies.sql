-- What outbox.track() does for a rule's SQL and lists: it checks and records them, and gives the lists' tables their triggers.

CREATE OR REPLACE FUNCTION outbox.recorded_sql(target regclass, rule jsonb) RETURNS jsonb LANGUAGE sql
RETURN (SELECT jsonb_object_agg(key, outbox.record_sql(target, key, sql)) FROM outbox.sql_of(rule), array_to_string(path, '.') AS key);

CREATE OR REPLACE FUNCTION outbox.check_list_keys(name text, given jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    form CONSTANT text := 'A list is an object such as {"table": "order_lines", "key": "order_id", "value": ["sku", "quantity"]}. '
                          || 'It may also have a "condition" and a "mask".';
BEGIN
    PERFORM outbox.fail('invalid_parameter_value', format('unknown rule key "lists.%s.%s"', name, key), form)
       FROM jsonb_object_keys(given - '{table, key, value, condition, mask}'::text[]) AS key;
    PERFORM outbox.fail('invalid_parameter_value', format('list "%s" needs the key "%s"', name, key), form)
       FROM unnest('{table, key, value}'::text[]) AS key WHERE NOT given ? key;
    PERFORM outbox.require_value(outbox.is_name(given -> 'table'), format('lists.%s.table', name), 'the name of a table');
END $$;

-- The entity's ID is compared as text, so both keys must print alike.
CREATE OR REPLACE FUNCTION outbox.check_list(list_name text, list outbox.tracking, t outbox.tracking) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    integers CONSTANT oid[] := '{int2, int4, int8}'::regtype[];
    own CONSTANT outbox.table_column[] := ARRAY(SELECT outbox.columns_in(t, 'entity_id'));
    key CONSTANT outbox.table_column[] := ARRAY(SELECT outbox.columns_in(list, 'entity_id'));
BEGIN
    IF cardinality(key) <> cardinality(own) THEN
        RAISE invalid_parameter_value USING MESSAGE = format('"key" of list "%s" does not match "entity_id"', list_name),
            HINT = 'Name one column for each column of "entity_id", in the same order.';
    END IF;
    PERFORM outbox.fail('datatype_mismatch', format('column "%s" of list "%s" cannot refer to column "%s"', (key[i]).name, list_name,
                                                    (own[i]).name), 'Give both columns the same type.')
       FROM generate_subscripts(key, 1) AS i, LATERAL (VALUES (ARRAY[(key[i]).base_type, (own[i]).base_type])) AS pair (types)
      WHERE types[1] <> types[2] AND NOT types <@ integers AND NOT types <@ '{text, varchar}'::regtype[]::oid[];
    PERFORM outbox.fail('invalid_parameter_value', format('list "%s" masks column "%s", which is not in its "value"', list_name, name),
                        'Mask only columns that the list publishes.')
       FROM jsonb_object_keys(outbox.masks_of(list.rule)) AS name WHERE NOT list.rule -> 'columns' ? name;
END $$;

-- An item's initiator is in those of the rule's initiator_id columns that the list's table has.
CREATE OR REPLACE FUNCTION outbox.new_list(list_name text, given jsonb, t outbox.tracking, target regclass, was outbox.tracking)
    RETURNS outbox.tracking LANGUAGE plpgsql AS $$
DECLARE
    path CONSTANT text := format('lists.%s.', list_name);
    items regclass;
    names text[];
    list outbox.tracking;
BEGIN
    PERFORM outbox.check_list_keys(list_name, given);
    items := outbox.table_named(given ->> 'table', target);
    IF items IS NULL THEN
        RAISE undefined_table USING MESSAGE = format('table "%s" of list "%s" does not exist', given ->> 'table', list_name),
            HINT = 'Names are case-sensitive, and need a schema unless the tracked table has the same one.';
    END IF;
    PERFORM outbox.check_kind(items), outbox.refuse_obstacle(target, obstacle)
       FROM (SELECT outbox.obstacle_in('pg_class', ARRAY[items::oid])) AS o (obstacle);
    list.function_name := t.function_name;
    list.table_identity := outbox.identity_of(items);
    list.columns := outbox.columns_of(items);
    list.layout := outbox.layout_of(items, list.columns);
    list.vacated_masks := was.vacated_masks;
    names := outbox.column_names(list.columns);
    list.rule := (SELECT jsonb_object_agg(key, default_value) FROM outbox.rule_keys() WHERE default_value IS NOT NULL);
    list.rule := list.rule || jsonb_build_object(
        'entity_id', outbox.parse_names(path || 'key', 'columns', given -> 'key', names),
        'columns', outbox.parse_names(path || 'value', 'column list', given -> 'value', names),
        'condition', outbox.parse_value('condition', coalesce(given -> 'condition', 'null'), names),
        'mask', outbox.parse_value('mask', coalesce(given -> 'mask', 'null'), names),
        'numbers', t.rule -> 'numbers', 'initiator_id_setting', t.rule -> 'initiator_id_setting',
        'initiator_type_setting', t.rule -> 'initiator_type_setting', 'coalesce', false);
    list.rule := list.rule || jsonb_strip_nulls(jsonb_build_object(
        'has_objects', nullif(jsonb_typeof(given -> 'value') = 'array' OR jsonb_array_length(list.rule -> 'columns') > 1, false),
        'initiator_id', outbox.value_of(ARRAY(SELECT name FROM unnest(outbox.names_in(t.rule -> 'initiator_id')) AS name
                                               WHERE name = ANY (names) AND NOT list.rule -> 'mask' ? name), 'columns')));
    list.expressions := outbox.recorded_sql(items, list.rule);
    PERFORM outbox.check_list(list_name, list, t);
    PERFORM outbox.refuse_obstacle(target, outbox.obstacle_of(list, items));
    RETURN outbox.with_reads(outbox.with_table_facts(list, items), items);
END $$;

CREATE OR REPLACE FUNCTION outbox.with_new_dependencies(t outbox.tracking, target regclass, was outbox.tracking) RETURNS outbox.tracking
    LANGUAGE plpgsql AS $$
DECLARE
    l record;
BEGIN
    PERFORM outbox.fail('duplicate_column', format('"%s" is the name of two members of the payload', name),
                        'Choose another name, or exclude the column.')
       FROM unnest(outbox.added_members(t.rule) || ARRAY(SELECT name FROM outbox.published_columns(t))) AS name
      GROUP BY name HAVING count(*) > 1;
    IF outbox.coalesces(t.rule) AND t.has_immediate_key IS NULL THEN
        RAISE invalid_table_definition USING MESSAGE = format('"entity_id" of a coalescing rule must be a unique key of table %s', target),
            HINT = 'Use the primary key, or a unique index on NOT NULL columns.';
    ELSIF t.rule -> 'coalesce' = 'false' AND t.has_immediate_key IS NOT FALSE THEN
        t.rule := t.rule - 'coalesce';      -- it says something only about a deferrable key
    END IF;
    t.expressions := outbox.recorded_sql(target, t.rule);
    FOR l IN SELECT key, value,
                    outbox.new_list(key, value, t, target, jsonb_populate_record(NULL::outbox.tracking, was.lists -> key)) AS list
               FROM jsonb_each(t.rule -> 'lists') LOOP
        t.lists := coalesce(t.lists, '{}') || jsonb_build_object(l.key, l.list);
        t.rule := jsonb_set(t.rule, ARRAY['lists', l.key], outbox.list_rule(l.list, l.value ->> 'table', target));
    END LOOP;
    IF outbox.lacks_salt(t.rule) THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'sha256 masking requires a salt',
            HINT = 'Call outbox.set_mask_salt() with a secret, or mask by "redact" or "null".';
    ELSIF t.expressions IS NOT NULL OR t.lists IS NOT NULL THEN
        PERFORM outbox.refuse_obstacle(target, outbox.obstacle_of(t, target));
        PERFORM outbox.refuse_fault(target, fault) FROM outbox.fault_of(t, target) AS fault WHERE fault IS NOT NULL;
    END IF;
    RETURN outbox.with_reads(t, target);
END $$;

-- The triggers that a rule's lists need, and those that they have. A TRUNCATE must be seen while the items are still there.
CREATE OR REPLACE FUNCTION outbox.list_triggers(t outbox.tracking)
    RETURNS TABLE (items regclass, trigger_name text, definition text, mode "char") LANGUAGE sql AS $$
    SELECT coalesce(wanted.items, tgrelid), coalesce(wanted.name, tgname::text), definition, tgenabled
      FROM (SELECT items::oid, outbox.list_trigger_name(t.function_name, name) || suffix AS name,
                   format('%s ON %s FOR EACH %s EXECUTE FUNCTION outbox.%I(%L)', events, items, level,
                          outbox.sibling_of(t.function_name, 'lists'), name) AS definition
              FROM outbox.lists_of(t), outbox.table_of_list(name, list) AS items,
                   (VALUES ('', 'AFTER INSERT OR UPDATE OR DELETE', 'ROW'), ('_truncate', 'BEFORE TRUNCATE', 'STATEMENT'))
                       AS kinds (suffix, events, level)
             WHERE items IS NOT NULL) AS wanted
      FULL JOIN (SELECT * FROM pg_trigger WHERE tgparentid = 0
                    AND tgfoid = to_regproc('outbox.' || outbox.sibling_of(t.function_name, 'lists')))
          AS present ON tgrelid = wanted.items AND tgname::text = wanted.name
$$;

CREATE OR REPLACE FUNCTION outbox.list_commands(t outbox.tracking, enables boolean) RETURNS text[] LANGUAGE sql
RETURN ARRAY(SELECT CASE WHEN definition IS NULL THEN format('DROP TRIGGER %I ON %s', trigger_name, items)
                         ELSE format('CREATE OR REPLACE TRIGGER %I %s', trigger_name, definition) END
               FROM outbox.list_triggers(t) WHERE definition IS NULL OR mode IS NULL OR mode = 'D' AND enables ORDER BY items);

