-- Protection: a call that sets a rule publishes no secret, and gives up nothing of the current rule, unless it names that
-- (src/capture/track/protection.cpp). "call" is the caller's argument: a whole rule, or the changes for outbox.alter_rule().

-- A stored rule may have an entry that names no setting, so only those of the call are checked.
CREATE OR REPLACE FUNCTION outbox.check_setting_names(call jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.fail('invalid_parameter_value', format('"%s" in rule key "%s" is not the name of a setting', entry, key),
                        'Write a name with a prefix, such as "app.user_id". For a member of a JSON setting, write '
                        || '"request.jwt.claims->>sub".')
       FROM outbox.rule_keys(), unnest(outbox.names_in(call -> key)) AS entry, outbox.parts_of_setting(entry)
      WHERE kind = 'settings'
        AND (member = '' OR name !~ '^[[:alpha:]_][[:alnum:]_$]*([.][[:alpha:]_][[:alnum:]_$]*)+$' AND current_setting(name, true) IS NULL);
END $$;

-- Of two keys that disagree about a column, the one that the call names wins.
CREATE OR REPLACE FUNCTION outbox.with_settled_include(rule jsonb, call jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    disputed CONSTANT text[] := ARRAY(SELECT name FROM unnest(outbox.names_in(rule -> 'include')) AS name
                                       WHERE NOT outbox.is_readable(rule - 'hidden', name));
BEGIN
    IF disputed = '{}' THEN
        RETURN rule;
    ELSIF NOT call ? 'include' THEN
        RETURN outbox.with_list(rule, 'include', outbox.without(outbox.names_in(rule -> 'include'), disputed));
    END IF;
    PERFORM outbox.fail('invalid_parameter_value', format('column "%s" is in "include", but "%s" hides it', name, other),
                        'Change one of the two keys.')
       FROM unnest(disputed) AS name, LATERAL (VALUES (CASE
                WHEN rule -> 'columns' <> 'null' AND NOT rule -> 'columns' ? name THEN 'columns'
                WHEN rule -> 'exclude' ? name THEN 'exclude' ELSE 'mask' END)) AS o (other)
      WHERE other = 'columns' OR call ? other;
    RETURN rule || jsonb_build_object(
        'exclude', outbox.value_of(outbox.without(outbox.names_in(rule -> 'exclude'), disputed), 'column list'),
        'mask', nullif(outbox.masks_of(rule) - disputed, '{}'));
END $$;

-- An inheritance child has its parents' columns, but not their rules.
CREATE OR REPLACE FUNCTION outbox.hidden_by_parents(child regclass) RETURNS text[] LANGUAGE sql
RETURN ARRAY(SELECT name FROM pg_inherits, outbox.tracking_of(inhparent) AS parent, unnest(parent.columns)
              WHERE inhrelid = child AND NOT outbox.is_readable(parent.rule, name) AND NOT jsonb_exists(parent.rule -> 'entity_id', name));

CREATE OR REPLACE FUNCTION outbox.with_safe_defaults(target regclass, t outbox.tracking, call jsonb, old_rule jsonb) RETURNS jsonb
    LANGUAGE plpgsql AS $$
DECLARE
    rule jsonb := outbox.with_settled_include(t.rule, call);
    hidden text[];
    secret_key text;
    rule_key text := 'entity_id';
BEGIN
    PERFORM outbox.check_setting_names(call);
    rule := outbox.with_list(rule, 'hidden', outbox.names_in(rule -> 'hidden') || outbox.names_in(old_rule -> 'hidden')
                                             || outbox.hidden_by_parents(target));
    SELECT array_agg(column_name) FILTER (WHERE is_hidden),
           min(column_name) FILTER (WHERE rule -> 'entity_id' ? column_name AND column_name <> ALL (
               outbox.names_in(rule -> 'include') || outbox.names_in(rule -> 'columns') || outbox.names_in(old_rule -> 'entity_id')))
      INTO hidden, secret_key
      FROM outbox.secret_columns((outbox.name_of(target))[2], outbox.described_columns(target, t.columns, '{}'), rule);
    IF secret_key IS NULL OR call ? rule_key THEN
        SELECT key, key INTO secret_key, rule_key FROM unnest('{workspace_id, project_id, initiator_id}'::text[]) AS key
         WHERE key = ANY (hidden) AND rule -> key ? key AND NOT call ? key AND (old_rule -> key ? key) IS NOT TRUE;
    END IF;
    IF secret_key IS NOT NULL THEN
        RAISE invalid_parameter_value USING
            MESSAGE = format('key "%s" of table %s looks like a secret, which every event would carry', secret_key, target),
            HINT = format('Name other columns in "%1$s". If it is no secret, add "%1$s": %2$s.', rule_key, rule -> rule_key);
    END IF;
    RETURN outbox.with_list(rule, 'hidden', hidden);
END $$;

-- The columns that the old rule omits or masks, and the new one shows without naming them. In outbox.alter_rule(),
-- {"mask": {"email": null}} names a column, and "columns" does unless it had that one already.
CREATE OR REPLACE FUNCTION outbox.exposed_columns(t outbox.tracking, old_rule jsonb, call jsonb) RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT name FROM unnest(t.columns)
              WHERE outbox.is_readable(t.rule, name) AND NOT outbox.is_readable(old_rule, name)
                AND (t.rule -> 'columns' = 'null' OR jsonb_exists(old_rule -> 'columns', name))
                AND NOT (outbox.is_published(old_rule, name) AND jsonb_exists(call -> 'mask', name) IS TRUE)
                AND name <> ALL (outbox.names_in(t.rule -> 'include') || outbox.names_in(old_rule -> 'entity_id')
                                 || outbox.names_in(t.rule -> 'entity_id')));

CREATE OR REPLACE FUNCTION outbox.refuse_unmasked_lists(rule jsonb, old_rule jsonb, call jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.fail('invalid_parameter_value', format('new list "%s" would publish the masked column "%s"', key, name),
                        'Repeat the list''s "mask". To give it up, add "mask": null to the list.')
       FROM jsonb_each(rule -> 'lists'), jsonb_object_keys(old_rule #> ARRAY['lists', key, 'mask']) AS name
      WHERE value -> 'value' ? name AND (value -> 'mask' ? name) IS NOT TRUE AND call #> ARRAY['lists', key, 'mask'] IS NULL;
END $$;

-- Without one of these keys, rows that were private are published, tenants get nothing, or the events' types or IDs change.
CREATE OR REPLACE FUNCTION outbox.refuse_lost_protection(target regclass, t outbox.tracking, call jsonb, old_rule jsonb) RETURNS void
    LANGUAGE plpgsql AS $$
DECLARE
    exposed CONSTANT text[] := outbox.exposed_columns(t, old_rule, call);
    lost CONSTANT text := (
        SELECT key FROM unnest('{entity, prefix, verbs, variant, condition, contract, data_query, lists, soft_delete, workspace_id,
                                 project_id, entity_id}'::text[]) AS key
         WHERE NOT call ? key AND old_rule -> key <> 'null' AND old_rule -> key IS DISTINCT FROM t.rule -> key
           AND (key <> 'prefix' OR old_rule -> 'prefix' <> old_rule -> 'entity') LIMIT 1);
BEGIN
    IF current_setting('outbox.replace_rules', true) ~* '^(on|1|t|tru?|true|ye?|yes)$' THEN
        RETURN;
    ELSIF exposed <> '{}' THEN
        RAISE invalid_parameter_value USING
            MESSAGE = format('new rule of table %s would publish hidden columns: %s', target, to_jsonb(exposed)),
            HINT = format('Name them in "exclude" or "mask". To publish them, add "include": %s.',
                          to_jsonb(outbox.names_in(t.rule -> 'include') || exposed));
    ELSIF lost IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = format('new rule of table %s would lose the key "%s"', target, lost),
            DETAIL = format('The current rule has "%s": %s.', lost, old_rule -> lost),
            HINT = format('Repeat the key, or change single keys with outbox.alter_rule(). To give it up, add "%s": %s.',
                          lost, coalesce(t.rule -> lost, 'null'));
    END IF;
    PERFORM outbox.refuse_unmasked_lists(t.rule, old_rule, call);
END $$;

