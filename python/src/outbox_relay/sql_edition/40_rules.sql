-- Rules: checks one, and brings it into the extension's normal form (src/capture/rule/rule.cpp).

-- A rule that the extension has returned names every key. So an unsupported key is accepted with its default value.
-- "hides": ignoring this unsupported key would publish columns or rows.
CREATE OR REPLACE FUNCTION outbox.rule_keys() RETURNS TABLE (key text, kind text, is_nullable boolean, default_value jsonb)
    LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN QUERY
    SELECT unnest(keys::text[]), k.kind, k.is_nullable, k.default_value::jsonb FROM (VALUES
        ('{entity, prefix}',                                'string',      false, NULL),
        ('{schema_version}',                                'string',      true,  'null'),
        ('{verbs}',                                         'verbs',       false, NULL),
        ('{numbers}',                                       'numbers',     false, '"number"'),
        ('{excluded_changes, coalesce}',                    'flag',        true,  NULL),
        ('{soft_delete, workspace_id, project_id}',         'column',      true,  'null'),
        ('{entity_id}',                                     'columns',     false, NULL),
        ('{ordering_key, initiator_id}',                    'columns',     true,  'null'),
        ('{columns, exclude, watch, ignore}',               'column list', true,  'null'),
        ('{include, hidden}',                               'column list', true,  NULL),
        ('{initiator_id_setting, initiator_type_setting}',  'settings',    true,  'null'),
        ('{condition, variant}',                            'sql',         true,  'null'),
        ('{mask}',                                          'mask',        true,  'null'),
        ('{enrich}',                                        'enrich',      true,  'null'),
        ('{lists}',                                         'lists',       true,  NULL),
        ('{data_query, previous_query}',                    'hides',       true,  'null'),
        ('{search_path, serialize}',                        'unsupported', true,  'null'),
        ('{contract, max_event_size}',                      'unsupported', true,  'null'),
        ('{on_oversize}',                                   'unsupported', false, '"truncate"'),
        ('{on_failure}',                                    'unsupported', false, '"block"')
    ) AS k(keys, kind, is_nullable, default_value);
END $$;

CREATE OR REPLACE FUNCTION outbox.captures_nothing(rule jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN EXISTS (SELECT FROM outbox.rule_keys() WHERE kind = 'hides' AND rule -> key <> 'null');

-- A value of a rule holds no name, one, or an array of them. These two functions convert it to an array and back.
CREATE OR REPLACE FUNCTION outbox.names_in(value jsonb) RETURNS text[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN ARRAY(SELECT jsonb_array_elements_text('[]' || nullif(value, 'null')));
END $$;

CREATE OR REPLACE FUNCTION outbox.value_of(names text[], kind text) RETURNS jsonb LANGUAGE sql STABLE
RETURN CASE WHEN coalesce(cardinality(names), 0) = 0 THEN 'null'
            WHEN cardinality(names) = 1 AND kind <> 'column list' THEN to_jsonb(names[1]) ELSE to_jsonb(names) END;

CREATE OR REPLACE FUNCTION outbox.is_published(rule jsonb, name text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN CASE rule -> 'columns' WHEN 'null' THEN jsonb_exists(rule -> 'hidden', name) IS NOT TRUE
                ELSE jsonb_exists(rule -> 'columns', name) END AND NOT jsonb_exists(rule -> 'exclude', name);
END $$;

-- Whether events show the column's values as they are.
CREATE OR REPLACE FUNCTION outbox.is_readable(rule jsonb, name text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN outbox.is_published(rule, name) AND NOT jsonb_exists(rule -> 'mask', name);
END $$;

-- Null for a rule without masks.
CREATE OR REPLACE FUNCTION outbox.masks_of(rule jsonb) RETURNS jsonb LANGUAGE sql IMMUTABLE RETURN nullif(rule -> 'mask', 'null');

-- The columns whose values are copied into an event's fields, which no mask applies to.
CREATE OR REPLACE FUNCTION outbox.field_columns(rule jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN ARRAY(SELECT unnest(outbox.names_in(rule -> key))
               FROM unnest('{entity_id, ordering_key, workspace_id, project_id, initiator_id}'::text[]) AS key);

-- A rule has the keys "include" and "hidden" only while they name a column.
CREATE OR REPLACE FUNCTION outbox.with_list(rule jsonb, key text, names text[]) RETURNS jsonb LANGUAGE sql STABLE
RETURN CASE WHEN cardinality(names) > 0 THEN rule || jsonb_build_object(key, names) ELSE rule - key END;

CREATE OR REPLACE FUNCTION outbox.without(names text[], removed text[]) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN ARRAY(SELECT name FROM unnest(names) AS name WHERE name <> ALL (removed));

CREATE OR REPLACE FUNCTION outbox.with_hidden_secrets(rule jsonb, target regclass, columns outbox.table_column[], added text[])
    RETURNS jsonb LANGUAGE sql STABLE
RETURN outbox.with_list(rule, 'hidden', ARRAY(
    SELECT column_name FROM outbox.secret_columns((outbox.name_of(target))[2], outbox.described_columns(target, columns, added), rule)
     WHERE is_hidden));

-- An entry names a setting, or one member of a setting that holds a JSON object, as in "request.jwt.claims->>sub".
CREATE OR REPLACE FUNCTION outbox.parts_of_setting(entry text, OUT name text, OUT member text) LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(trim(parts[1]), entry), regexp_replace(trim(parts[2]), '^''|''$', '', 'g')
      FROM regexp_match(entry, '^(.*?)->>(.*)$') AS parts
$$;

CREATE OR REPLACE FUNCTION outbox.is_name(value jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN jsonb_typeof(value) = 'string' AND value <> '""';

CREATE OR REPLACE FUNCTION outbox.require_value(is_valid boolean, key text, expected text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF is_valid IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = format('value of rule key "%s" is not valid', key),
            HINT = format('It takes %s.', expected);
    END IF;
END $$;

-- A name may be quoted, or differ in case if only one column matches.
CREATE OR REPLACE FUNCTION outbox.resolve_column(given text, key text, columns text[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    matches CONSTANT text[] := ARRAY(SELECT name FROM unnest(columns) AS name
                                      WHERE lower(name) = lower(trim(given)) OR format('"%s"', name) = trim(given));
BEGIN
    IF given = ANY (columns) THEN
        RETURN given;
    ELSIF matches = '{}' THEN
        RAISE undefined_column USING MESSAGE = format('table has no column "%s" to capture', given),
            DETAIL = format('The rule''s key "%s" names it.', key),
            HINT = format('Columns that can be captured: %s.', array_to_string(columns, ', '));
    ELSIF cardinality(matches) > 1 THEN
        RAISE ambiguous_column USING MESSAGE = format('column name "%s" is ambiguous', given),
            HINT = format('Write "%s" or "%s" exactly.', matches[1], matches[2]);
    END IF;
    RETURN matches[1];
END $$;

CREATE OR REPLACE FUNCTION outbox.parse_names(key text, kind text, value jsonb, columns text[]) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    names text[] := outbox.names_in(value);
BEGIN
    PERFORM outbox.require_value(coalesce(bool_and(outbox.is_name(item)), key IN ('exclude', 'include', 'hidden', 'ignore')),
                                 key, 'one or more names')
       FROM jsonb_array_elements('[]' || value) AS item;
    IF kind = 'settings' THEN
        -- It fails now, and not at a write, if the setting is restricted.
        PERFORM current_setting((outbox.parts_of_setting(entry)).name, true) FROM unnest(names) AS entry;
    ELSE
        IF cardinality(names) = 1 AND NOT names <@ columns THEN
            names := regexp_split_to_array(names[1], ' *, *');
        END IF;
        names := ARRAY(SELECT outbox.resolve_column(name, key, columns) FROM unnest(names) AS name);
    END IF;
    PERFORM outbox.require_value(count(DISTINCT name) = count(*), key, 'each name once') FROM unnest(names) AS name;
    PERFORM outbox.require_value(kind <> 'column' OR outbox.is_name(value) AND cardinality(names) = 1,
                                 key, 'the name of one column');
    RETURN outbox.value_of(names, kind);
END $$;

CREATE OR REPLACE FUNCTION outbox.parse_verbs(given jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    verbs CONSTANT jsonb := '{"insert": "created", "update": "updated", "delete": "deleted", "truncate": "truncated"}';
    expected CONSTANT text := 'an object with a verb or null for insert, update, delete or truncate';
BEGIN
    PERFORM outbox.require_value(jsonb_typeof(given) = 'object', 'verbs', expected);
    PERFORM outbox.require_value(verbs ? lower(key) AND (value = 'null' OR outbox.is_name(value)), 'verbs', expected)
       FROM jsonb_each(given);
    RETURN verbs || (SELECT coalesce(jsonb_object_agg(lower(key), value), '{}') FROM jsonb_each(given));
END $$;

CREATE OR REPLACE FUNCTION outbox.parse_masks(key text, given jsonb, columns text[]) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    expected CONSTANT text := 'an object that maps columns to "null", "redact" or "sha256"';
BEGIN
    PERFORM outbox.require_value(jsonb_typeof(given) = 'object', key, expected);
    PERFORM outbox.require_value(way IS NULL OR lower(way) IN ('null', 'redact', 'sha256'), key, expected)
       FROM jsonb_each_text(given) AS m (name, way);
    RETURN (SELECT jsonb_object_agg(outbox.resolve_column(name, key, columns), coalesce(lower(way), 'null'))
              FROM jsonb_each_text(given) AS m (name, way));
END $$;

-- For "enrich" and "lists", whose names become members of the payload.
CREATE OR REPLACE FUNCTION outbox.check_members(key text, given jsonb, type text, expected text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.require_value(jsonb_typeof(given) = 'object', key, expected);
    PERFORM outbox.require_value(jsonb_typeof(value) = type AND value <> '""', key, expected),
            outbox.require_value(octet_length(name) BETWEEN 1 AND 63, key, 'names of 1 to 63 bytes')
       FROM jsonb_each(given) AS m (name, value);
END $$;

-- The value in its normal form, or SQL null if that form omits the key.
CREATE OR REPLACE FUNCTION outbox.parse_value(key text, value jsonb, columns text[]) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    word CONSTANT text := lower(value #>> '{}');
    known record;
BEGIN
    SELECT * INTO known FROM outbox.rule_keys() AS k WHERE k.key = parse_value.key;
    IF NOT FOUND THEN
        RAISE invalid_parameter_value USING MESSAGE = format('unknown rule key "%s"', key),
            HINT = (SELECT format('Known keys: %s.', string_agg(k.key, ', ')) FROM outbox.rule_keys() AS k
                     WHERE kind NOT IN ('hides', 'unsupported'));
    ELSIF value = known.default_value OR value = 'null' AND known.is_nullable
          OR (key, word) IN (('mask', '{}'), ('enrich', '{}'), ('lists', '{}')) THEN
        RETURN known.default_value;
    END IF;
    CASE known.kind
    WHEN 'hides', 'unsupported' THEN
        RETURN value;
    WHEN 'string' THEN
        PERFORM outbox.require_value(outbox.is_name(value) OR key = 'schema_version' AND jsonb_typeof(value) = 'number',
                                     key, 'a string that is not empty');
        RETURN to_jsonb(value #>> '{}');
    WHEN 'numbers' THEN
        PERFORM outbox.require_value(word IN ('number', 'string'), key, '"number" or "string"');
        RETURN to_jsonb(word);
    WHEN 'flag' THEN
        PERFORM outbox.require_value(word IN ('true', 'on', 'yes', '1', 'false', 'off', 'no', '0'), key, 'true or false');
        RETURN CASE WHEN word::boolean OR key = 'coalesce' THEN to_jsonb(word::boolean) END;
    WHEN 'sql' THEN
        PERFORM outbox.require_value(outbox.is_name(value), key, 'SQL as a string');
        RETURN value;
    WHEN 'mask' THEN
        RETURN outbox.parse_masks(key, value, columns);
    WHEN 'enrich' THEN
        PERFORM outbox.check_members(key, value, 'string', 'an object of SQL strings by name');
        RETURN value;
    WHEN 'lists' THEN
        PERFORM outbox.check_members(key, value, 'object', 'an object of lists by name');
        PERFORM outbox.require_value(count(*) <= 32, key, 'at most 32 lists') FROM jsonb_object_keys(value);
        RETURN value;
    WHEN 'verbs' THEN
        RETURN outbox.parse_verbs(value);
    ELSE
        RETURN outbox.parse_names(key, known.kind, value, columns);
    END CASE;
END $$;

CREATE OR REPLACE FUNCTION outbox.default_rule(target regclass, columns outbox.table_column[]) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT jsonb_object_agg(key, default_value) FROM outbox.rule_keys() WHERE default_value IS NOT NULL)
    || (SELECT coalesce(jsonb_object_agg(CASE name WHEN 'deleted_at' THEN 'soft_delete' ELSE name END, name), '{}')
          FROM unnest(columns) WHERE name IN ('deleted_at', 'workspace_id', 'project_id', 'initiator_id'))
    || jsonb_build_object('entity', (outbox.name_of(target))[2],
                          'entity_id', outbox.value_of(outbox.key_of(target, columns), 'columns'),
                          'verbs', outbox.parse_verbs('{}'));

CREATE OR REPLACE FUNCTION outbox.refuse_contradictions(rule jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF rule -> 'columns' <> 'null' AND rule -> 'exclude' <> 'null' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a rule takes "columns" or "exclude", not both',
            HINT = 'List either the columns to capture or the columns to omit, and set the other key to null.';
    ELSIF rule -> 'watch' ?| outbox.names_in(rule -> 'ignore') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a column is in both "watch" and "ignore"',
            HINT = 'Remove it from one of the two keys.';
    ELSIF rule ? 'excluded_changes' AND rule -> 'watch' = 'null' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'rule key "excluded_changes" requires "watch"',
            HINT = 'List all columns whose change should produce an event in "watch", also the excluded ones.';
    ELSIF rule -> 'verbs' @> '{"insert": null, "update": null, "delete": null}' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'rule must capture insert, update or delete',
            HINT = 'Omit a verb to use its default, or stop capturing with outbox.untrack().';
    ELSIF rule ? 'lists' AND rule -> 'coalesce' = 'false' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a rule with "lists" always coalesces',
            HINT = 'Leave "coalesce" out, or set "lists" to null.';
    END IF;
    PERFORM outbox.fail('invalid_parameter_value', format('column "%s" cannot be masked, because it identifies the event', name),
                        'Mask other columns, or identify the row by another one.')
       FROM unnest(outbox.field_columns(rule)) AS name WHERE rule -> 'mask' ? name;
END $$;

CREATE OR REPLACE FUNCTION outbox.parse_rule(target regclass, given jsonb, columns outbox.table_column[]) RETURNS jsonb
    LANGUAGE plpgsql AS $$
DECLARE
    rule jsonb;
BEGIN
    SELECT outbox.default_rule(target, columns) || coalesce(jsonb_object_agg(key, parsed), '{}') INTO rule
      FROM jsonb_each(given - 'hidden'),
           outbox.parse_value(key, value, outbox.column_names(columns)
                                          || CASE WHEN key IN ('exclude', 'ignore') THEN outbox.virtual_columns(target) END) AS parsed
     WHERE parsed IS NOT NULL;
    rule := outbox.with_list(outbox.with_list(rule, 'hidden', outbox.names_in(given -> 'hidden')),
                             'include', outbox.names_in(rule -> 'include'));
    rule := jsonb_build_object('prefix', rule -> 'entity') || rule;
    PERFORM outbox.refuse_contradictions(rule);
    PERFORM outbox.check_event_type((rule ->> 'prefix') || '.' || value) FROM jsonb_each_text(rule -> 'verbs');
    IF rule -> 'entity_id' = 'null' THEN
        RAISE invalid_table_definition USING MESSAGE = format('table %s has no primary key', target),
            HINT = 'Add a primary key, or name the identifying columns: {"entity_id": ["..."]}.';
    ELSIF NOT EXISTS (SELECT FROM unnest(columns) WHERE outbox.is_published(rule, name)) THEN
        RAISE invalid_parameter_value USING MESSAGE = format('rule excludes every column of table %s', target),
            HINT = 'Capture at least its key.';
    END IF;
    RETURN rule;
END $$;

CREATE OR REPLACE FUNCTION outbox.refuse_unsupported_keys(target regclass, rule jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.refuse(format('the rule key "%s"', key), 'Leave it out, or use the extension on a logical replica.',
                          CASE kind WHEN 'hides' THEN format('The key can hide data, so table %s makes no events.', target)
                                    ELSE 'It is ignored.' END)
       FROM outbox.rule_keys() WHERE kind IN ('hides', 'unsupported') AND rule -> key IS DISTINCT FROM default_value;
END $$;

-- For outbox.alter_rule(): objects are merged by member. Null skips a verb, and removes any other member.
CREATE OR REPLACE FUNCTION outbox.merged_rule(rule jsonb, changes jsonb) RETURNS jsonb LANGUAGE sql STABLE
RETURN (SELECT rule || coalesce(jsonb_object_agg(key, CASE
                   WHEN jsonb_typeof(value) <> 'object' THEN value
                   WHEN key = 'verbs' THEN (rule -> key) - ARRAY(SELECT lower(jsonb_object_keys(value))) || value
                   ELSE (coalesce(nullif(rule -> key, 'null'), '{}') || value)
                        - ARRAY(SELECT name FROM jsonb_each(value) AS m (name, member) WHERE member = 'null') END), '{}')
          FROM jsonb_each(changes));

