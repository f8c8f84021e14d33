-- This file is kept for its existing installations. For a new one, use the SQL edition: see docs/how-to/managed.md.
--
-- Captures row changes on a server that cannot load outbox_relay, such as RDS, Cloud SQL or Neon. It needs PostgreSQL 13.
-- Run this file as the owner of the tables. It creates outbox_events and outbox_capture() in the current schema. Run it again
-- to update an installation: the rows and triggers stay.
--
--   CREATE TRIGGER "!outbox" AFTER INSERT OR UPDATE OR DELETE ON issues
--       FOR EACH ROW EXECUTE FUNCTION outbox_capture('{"exclude": ["secret"]}');
--   CREATE TRIGGER "!outbox_truncate" AFTER TRUNCATE ON issues
--       FOR EACH STATEMENT EXECUTE FUNCTION outbox_capture();
--
-- Triggers fire in the order of their names. The "!" puts an event before those of foreign key actions and other triggers.
--
-- The argument is a rule as in docs/reference/rules.md, limited to the keys in rule_keys below. PostgreSQL does not call
-- the function in CREATE TRIGGER, so a mistake in the rule fails the first write. If the rule has an "entity", give the
-- TRUNCATE trigger the same one.

-- One block is one transaction, so no other role can use the table before the end of this file has revoked its privileges.
DO $install$
DECLARE
    excess record;
BEGIN

-- An AFTER trigger takes its id while the transaction holds the row lock, so the ids of one row ascend in commit order.
-- That needs CACHE 1. Ids of different rows can commit in any order, so a reader must delete exactly the rows it has read.
--
-- The table is a queue that is usually almost empty. Vacuum therefore starts after a fixed number of deleted rows, and does
-- not shrink the file, which would lock out the writers.
CREATE TABLE IF NOT EXISTS outbox_events (
    id             bigint GENERATED ALWAYS AS IDENTITY (CACHE 1) PRIMARY KEY,
    event_id       uuid NOT NULL DEFAULT gen_random_uuid(),
    event_type     text NOT NULL,
    entity_type    text NOT NULL,
    entity_id      text,
    payload        json NOT NULL,
    workspace_id   text,
    project_id     text,
    initiator_id   text,
    initiator_type text NOT NULL DEFAULT 'USER',
    created_at     timestamptz NOT NULL DEFAULT clock_timestamp()
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
        vacuum_index_cleanup = on, vacuum_truncate = off, toast.vacuum_truncate = off);

-- The function is SECURITY DEFINER so that writers need no privilege on outbox_events. Its search path must not contain a
-- schema that others can write to, so replace() writes the table's schema into the function. The other settings make
-- to_json() independent of the writer's session.
EXECUTE replace($function$
CREATE OR REPLACE FUNCTION outbox_capture() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' SET DateStyle = 'ISO' SET IntervalStyle = 'postgres'
    SET extra_float_digits = 1 SET bytea_output = 'hex' SET lc_monetary = 'C' SET quote_all_identifiers = off
    SET plan_cache_mode = force_generic_plan
AS $body$
DECLARE
    rule_keys CONSTANT text[] :=
        '{entity, entity_id, exclude, ignore, soft_delete, workspace_id, project_id, initiator_id, initiator_id_setting,
          initiator_type_setting}';
    live CONSTANT int := 0; uncertain CONSTANT int := 1; deleted CONSTANT int := 2;     -- states of a soft_delete value
    verb text := CASE TG_OP WHEN 'INSERT' THEN 'created' WHEN 'UPDATE' THEN 'updated' WHEN 'DELETE' THEN 'deleted'
                            ELSE 'truncated' END;
    rule jsonb; rule_key text; rule_value jsonb; expected text;
    tracked oid := TG_RELID; entity text; is_trusted boolean; serialize text;
    has_old_snapshot CONSTANT boolean := current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
    may_have_casts boolean; is_outdated boolean; unsafe_columns name[];
    row_json text; old_json text; has_escapes boolean;
    names text[]; row_values text[]; old_values text[];     -- the columns, and their values as JSON text
    column_name text; place int; comparisons text; changed_invisibly text[];
    old_state int; row_state int;
    data text[] := '{}'; previous text[] := '{}'; is_news boolean := false; key_values text[];
    initiator text; initiator_kind text;
BEGIN
    IF TG_WHEN <> 'AFTER' OR (TG_LEVEL = 'ROW') = (TG_OP = 'TRUNCATE') THEN
        RAISE 'trigger "%" of table "%" cannot call outbox_capture()', TG_NAME, TG_TABLE_NAME USING
            ERRCODE = 'trigger_protocol_violated',
            HINT = 'Use AFTER INSERT OR UPDATE OR DELETE FOR EACH ROW, or AFTER TRUNCATE FOR EACH STATEMENT.';
    END IF;

    -- A partition's events are named after the table on which the trigger was created.
    IF pg_partition_root(TG_RELID) <> TG_RELID THEN
        tracked := coalesce((SELECT tgrelid FROM pg_partition_ancestors(TG_RELID) JOIN pg_trigger ON tgrelid = relid
                              WHERE tgname = TG_NAME AND tgparentid = 0 LIMIT 1), TG_RELID);
    END IF;
    SELECT relname, pg_has_role(relowner, current_user, 'MEMBER'),
           has_old_snapshot AND xmax <> 0 OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = tracked AND attnum > 0
                                                        AND (atttypid >= 10000 OR has_old_snapshot AND xmax <> 0))
      INTO entity, is_trusted, may_have_casts FROM pg_class WHERE oid = tracked;
    IF NOT FOUND THEN
        RAISE 'table "%" is newer than the snapshot of this transaction', TG_TABLE_NAME USING
            ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
    ELSIF NOT is_trusted AND TG_TABLE_SCHEMA LIKE 'pg\_temp%' THEN
        RAISE 'temporary table "%" does not belong to role "%", which owns outbox_capture()', entity, current_user USING
            ERRCODE = 'insufficient_privilege', HINT = 'Drop its trigger. Any role can create such a table, and could forge events.';
    END IF;

    BEGIN
        rule := coalesce(TG_ARGV[0], '{}');
    EXCEPTION WHEN data_exception THEN
        rule := NULL;
    END;
    IF TG_NARGS > 1 OR jsonb_typeof(rule) IS DISTINCT FROM 'object' THEN
        RAISE 'rule of trigger "%" of table "%" is not a JSON object', TG_NAME, entity USING
            ERRCODE = 'invalid_parameter_value', HINT = 'Pass no argument, or one such as ''{"exclude": ["secret"]}''.';
    ELSIF rule - rule_keys <> '{}' THEN
        RAISE 'unknown key "%" in the rule of table "%"', (SELECT min(k) FROM jsonb_object_keys(rule - rule_keys) k), entity USING
            ERRCODE = 'invalid_parameter_value', HINT = format('outbox_capture() supports %s.', array_to_string(rule_keys, ', '));
    END IF;

    IF TG_LEVEL = 'ROW' THEN
        IF TG_OP = 'UPDATE' AND OLD *= NEW THEN
            RETURN NULL;
        END IF;
        -- to_json() runs the casts to json of the types in a row, as the owner of this function. A type is therefore unsafe if
        -- another role owns it or its cast, and so is a type that contains it. Looking only for casts would not do, because the
        -- type's owner can create one at any moment. Arrays and domains never use casts of their own.
        --
        -- An old snapshot shows an old catalog. A row of it whose xmax is set may have a newer version, which currtid2() finds.
        IF is_trusted AND may_have_casts THEN
            WITH RECURSIVE parts (of_column, type, has_changed) AS (
                SELECT NULL::name, reltype, false FROM pg_class WHERE oid = tracked
                UNION ALL
                SELECT coalesce(of_column, name), part, is_old
                  FROM parts, LATERAL (SELECT typrelid, typbasetype, typelem FROM pg_type WHERE oid = type OFFSET 0) AS t,
                       LATERAL (SELECT attname, atttypid, xmax <> 0 AND currtid2('pg_attribute', ctid) <> ctid
                                  FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0
                                UNION ALL
                                SELECT NULL, greatest(typbasetype, typelem),
                                       (SELECT xmax <> 0 AND currtid2('pg_class', ctid) <> ctid FROM pg_class WHERE oid = typrelid)
                               ) AS p(name, part, is_old)
                 WHERE part >= 10000 OR is_old)
            SELECT array_agg(of_column) FILTER (WHERE of_column IS NOT NULL AND is_unsafe),
                   has_old_snapshot AND bool_or(has_changed OR is_old)
              INTO unsafe_columns, is_outdated
              FROM parts LEFT JOIN LATERAL (
                  SELECT typtype <> 'd' AND typelem = 0 AND NOT pg_has_role(typowner, current_user, 'MEMBER'),
                         xmax <> 0 AND currtid2('pg_type', ctid) <> ctid
                    FROM pg_type WHERE oid = type
                  UNION ALL
                  SELECT NOT pg_has_role(proowner, current_user, 'MEMBER'), xmax <> 0 AND currtid2('pg_proc', ctid) <> ctid
                    FROM pg_proc WHERE oid = (SELECT castfunc FROM pg_cast WHERE castsource = type AND casttarget = 'json'::regtype)
              ) AS found(is_unsafe, is_old) ON true;
        END IF;
        -- Then only built-in types are known to be safe. These two functions see the columns that the table has now.
        IF is_outdated THEN
            SELECT 'SELECT ' || string_agg(format('pg_typeof(coalesce(($1).%I, NULL))::oid >= 10000',
                       (pg_identify_object_as_address('pg_class'::regclass, TG_RELID, number)).object_names[3]), ' OR ')
              INTO comparisons FROM generate_series(1, 1600) AS number
             WHERE has_column_privilege('public', TG_RELID, number::smallint, 'SELECT WITH GRANT OPTION') IS NOT NULL;
            EXECUTE comparisons INTO may_have_casts USING NEW;
            IF may_have_casts THEN
                RAISE 'table "%" or one of its types has changed since the snapshot of this transaction', entity USING
                    ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
            END IF;
            unsafe_columns := NULL;
        END IF;

        IF is_trusted AND unsafe_columns IS NULL THEN
            row_json := CASE TG_OP WHEN 'DELETE' THEN to_json(OLD) ELSE to_json(NEW) END;
            old_json := CASE TG_OP WHEN 'UPDATE' THEN to_json(OLD) END;
        ELSE
            -- Unsafe values become strings. On another role's table, only built-in types and their domains count as safe. The
            -- type is tested on the value itself, because the catalog may be old. A column that has vanished since could
            -- resolve to the whole row.
            SELECT 'SELECT to_json(safe.*) FROM (SELECT ' || string_agg(format(CASE
                       WHEN is_trusted AND attname <> ALL (unsafe_columns) THEN '%1$I'
                       WHEN is_trusted AND (SELECT typcategory = 'A' FROM pg_type WHERE oid = atttypid)
                       THEN $$nullif(concat(%1$I), '')::text[] AS %1$I$$
                       ELSE $$
                       CASE WHEN pg_typeof(coalesce(%1$I, NULL))::oid < 10000 AND pg_typeof(%1$I) <> 'record'::regtype THEN to_json(%1$I)
                            WHEN num_nulls(%1$I) = 0 THEN to_json(concat(%1$I)) END AS %1$I$$ END, attname), ',' ORDER BY attnum)
                   || ' FROM (SELECT ($1).*) AS changed) AS safe'
              INTO serialize FROM pg_attribute WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped;
            IF TG_OP = 'DELETE' THEN
                EXECUTE serialize INTO row_json USING OLD;
            ELSE
                EXECUTE serialize INTO row_json USING NEW;
            END IF;
            IF TG_OP = 'UPDATE' THEN
                EXECUTE serialize INTO old_json USING OLD;
            END IF;
        END IF;
        -- A json column can hold \u0000 or half a surrogate pair, which json_each() rejects. Hide these escapes from it.
        has_escapes := strpos(row_json, $$\u$$) > 0 OR strpos(old_json, $$\u$$) > 0;
        IF has_escapes THEN
            row_json := regexp_replace(row_json, $$\\(/|u0000|u[dD])$$, $$\\/\1$$, 'g');
            old_json := regexp_replace(old_json, $$\\(/|u0000|u[dD])$$, $$\\/\1$$, 'g');
        END IF;
        SELECT array_agg(name), array_agg(value::text), array_agg(old_value::text) INTO names, row_values, old_values
          FROM ROWS FROM (json_each(row_json::json), json_each(old_json::json)) AS c(name, value, old_name, old_value);
        IF has_escapes THEN
            FOR i IN 1 .. cardinality(names) LOOP
                names[i] := regexp_replace(names[i], $$\\/(/|u0000|u[dD])$$, $$\\\1$$, 'g');
                row_values[i] := regexp_replace(row_values[i], $$\\/(/|u0000|u[dD])$$, $$\\\1$$, 'g');
                old_values[i] := regexp_replace(old_values[i], $$\\/(/|u0000|u[dD])$$, $$\\\1$$, 'g');
            END LOOP;
        END IF;
    END IF;

    FOREACH rule_key IN ARRAY rule_keys LOOP
        rule_value := rule -> rule_key;
        CONTINUE WHEN rule_value IS NULL OR (rule_value = 'null' AND rule_key NOT IN ('entity', 'entity_id'))
                   OR (rule_value = '[]' AND rule_key IN ('exclude', 'ignore'));
        expected := CASE WHEN rule_key IN ('entity', 'soft_delete', 'workspace_id', 'project_id') THEN 'a name'
                         ELSE 'a name or an array of names' END;
        IF rule_value IN ('""', '[]') OR NOT (jsonb_typeof(rule_value) = 'string'
                                              OR jsonb_typeof(rule_value) = 'array' AND expected <> 'a name') THEN
            RAISE 'invalid value for key "%" in the rule of table "%"', rule_key, entity USING
                ERRCODE = 'invalid_parameter_value', HINT = format('Give it %s.', expected);
        ELSIF TG_LEVEL = 'ROW' AND rule_key NOT IN ('entity', 'initiator_id_setting', 'initiator_type_setting')
              AND NOT to_jsonb(names) @> rule_value THEN
            SELECT c INTO column_name FROM jsonb_array_elements('[]' || rule_value) c
             WHERE NOT to_jsonb(names) @> jsonb_build_array(c);
            RAISE 'table "%" has no column % to capture', entity, column_name USING
                ERRCODE = 'undefined_column', DETAIL = format('The rule''s key "%s" names it.', rule_key),
                HINT = format('Create trigger "%s" again with these exact names: %s.', TG_NAME, array_to_string(names, ', '));
        END IF;
    END LOOP;
    -- A default that names a missing column has no effect.
    rule := '{"exclude": [], "ignore": [], "soft_delete": "deleted_at", "workspace_id": "workspace_id",
              "project_id": "project_id", "initiator_id": "initiator_id"}' || rule;

    IF TG_LEVEL = 'ROW' THEN
        -- Only a plausible value means "deleted". A value such as 'infinity' or -1 could be a marker for live rows, and so
        -- could any value if new rows do not start live. A domain has the output function of its base type.
        place := array_position(names, rule ->> 'soft_delete');
        IF (TG_OP = 'DELETE' AND row_values[place] <> 'null') OR row_values[place] <> old_values[place] THEN
            SELECT max(state) FILTER (WHERE is_old), max(state) FILTER (WHERE NOT is_old) INTO old_state, row_state
              FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum,
                   (VALUES (true, old_values[place]::json #>> '{}'), (false, row_values[place]::json #>> '{}')) AS v(is_old, value),
                   LATERAL (SELECT CASE
                       WHEN attnotnull AND typcategory NOT IN ('B', 'N') THEN uncertain
                       WHEN attgenerated = '' AND coalesce(pg_get_expr(adbin, adrelid), typdefault)
                                                  !~ $$^[(']*(NULL|false|0|0\.0+)[)']*(::[^+*/-]+)?\Z$$ THEN uncertain
                       ELSE deleted END) AS l(highest_state),
                   LATERAL (SELECT least(highest_state, CASE
                       WHEN value IS NULL THEN live
                       WHEN typoutput::text ~ '^(bool|int[248]|float[48]|numeric_)out' THEN
                           CASE WHEN value ~ '^(false|-?0[.0]*)$' THEN live WHEN value ~ '^(-|NaN)' THEN uncertain ELSE deleted END
                       WHEN typoutput::text ~ '^(date|timestamp|timestamptz)_out' THEN
                           CASE WHEN value::date >= current_date + 3653 THEN uncertain
                                WHEN value::timestamptz > '1970-01-02' THEN deleted ELSE uncertain END
                       WHEN typoutput = 'uuid_out'::regproc AND value ~ '[^0-]' THEN deleted
                       ELSE uncertain END)) AS s(state)
             WHERE attrelid = TG_RELID AND attname = names[place]::name;
            IF TG_OP = 'DELETE' AND row_state = deleted THEN
                RETURN NULL;    -- The soft delete was the event.
            ELSIF row_state > old_state THEN
                verb := 'deleted';
            END IF;
        END IF;

        -- Different values can have the same JSON: SQL NULL and JSON null, arrays with different bounds, or overloaded
        -- names. Only such types are compared in their stored form, because this query is planned for every row.
        IF TG_OP = 'UPDATE' THEN
            SELECT string_agg(format('CASE WHEN record_image_ne(ROW((o).%1$I), ROW((n).%1$I)) THEN %1$L END', attname), ',')
              INTO comparisons FROM pg_attribute
             WHERE attrelid = TG_RELID AND attnum > 0 AND atttypid NOT IN ('uuid'::regtype, 'bytea'::regtype)
               AND (SELECT typcategory IN ('A', 'C', 'U') OR typoutput IN ('regoperout'::regproc, 'regprocout'::regproc)
                      FROM pg_type WHERE oid = atttypid)
               AND row_values[array_position(names, attname::text)] = old_values[array_position(names, attname::text)];
            IF comparisons IS NOT NULL THEN
                EXECUTE format('SELECT ARRAY[%s] FROM (SELECT $1, $2 OFFSET 0) AS r(o, n)', comparisons)
                   INTO changed_invisibly USING OLD, NEW;
            END IF;
        END IF;
        FOR i IN 1 .. coalesce(cardinality(names), 0) LOOP
            CONTINUE WHEN rule -> 'exclude' ? names[i];
            data := data || (to_json(names[i])::text || ':' || row_values[i]);
            IF row_values[i] <> old_values[i] OR names[i] = ANY (changed_invisibly) THEN
                previous := previous || (to_json(names[i])::text || ':' || old_values[i]);
                is_news := is_news OR NOT rule -> 'ignore' ? names[i];
            END IF;
        END LOOP;
        IF verb = 'updated' AND NOT is_news THEN
            RETURN NULL;
        END IF;

        rule_value := '[]' || coalesce(rule -> 'entity_id', (
            SELECT jsonb_agg((SELECT attname FROM pg_attribute WHERE attrelid = tracked AND attnum = number))
              FROM pg_constraint, unnest(conkey) AS number WHERE conrelid = tracked AND contype = 'p'), '"id"');
        FOR i IN 0 .. jsonb_array_length(rule_value) - 1 LOOP
            column_name := rule_value ->> i;
            place := array_position(names, column_name);
            IF place IS NULL THEN
                RAISE 'table "%" has no primary key', entity USING ERRCODE = 'invalid_table_definition',
                    HINT = 'Add a primary key, or name the identifying columns: {"entity_id": ["..."]}.';
            ELSIF row_values[place] = 'null' THEN
                RAISE 'column "%" of table "%" is null, but identifies the row in its event', column_name, entity USING
                    ERRCODE = 'not_null_violation', HINT = 'Make the column NOT NULL, or give the rule another "entity_id".';
            END IF;
            key_values := key_values || row_values[place];
        END LOOP;
        rule_value := '[]' || (rule -> 'initiator_id');
        FOR i IN 0 .. jsonb_array_length(rule_value) - 1 LOOP
            initiator := coalesce(initiator, row_values[array_position(names, rule_value ->> i)]::json #>> '{}');
        END LOOP;
    END IF;

    -- The loops run backwards, so the first setting that is not empty wins, also over the columns. A single name has index -1.
    FOR i IN 1 .. jsonb_array_length('[]' || coalesce(rule -> 'initiator_type_setting', '[]')) LOOP
        initiator_kind := coalesce(nullif(current_setting(rule -> 'initiator_type_setting' ->> -i, true), ''), initiator_kind);
    END LOOP;
    IF initiator_kind <> 'USER' AND current_setting('outbox.initiator_anonymous', true) ~* '^(on|1|t|tru?|true|ye?|yes)$' THEN
        initiator := NULL;
    END IF;
    FOR i IN 1 .. jsonb_array_length('[]' || coalesce(rule -> 'initiator_id_setting', '[]')) LOOP
        initiator := coalesce(nullif(current_setting(rule -> 'initiator_id_setting' ->> -i, true), ''), initiator);
    END LOOP;

    entity := coalesce(rule ->> 'entity', entity);
    INSERT INTO @schema@.outbox_events
        (event_type, entity_type, entity_id, payload, workspace_id, project_id, initiator_id, initiator_type)
    VALUES (entity || '.' || verb, entity,
            CASE cardinality(key_values) WHEN 1 THEN key_values[1]::json #>> '{}'
                 ELSE '[' || array_to_string(key_values, ',') || ']' END,
            format('{"data":{%s},"previous_attributes":{%s}}', array_to_string(data, ','), array_to_string(previous, ','))::json,
            row_values[array_position(names, rule ->> 'workspace_id')]::json #>> '{}',
            row_values[array_position(names, rule ->> 'project_id')]::json #>> '{}',
            initiator, coalesce(initiator_kind, 'USER'));
    RETURN NULL;
END $body$
$function$, '@schema@', quote_ident(current_schema()));

-- Default privileges may have opened the table, its sequence and the function to other roles. On Supabase, these include the
-- roles of the public API, which could then read and forge events. Writers need no privilege: only CREATE TRIGGER checks EXECUTE.
-- Other roles keep their grants, and so does a role with exactly the puller's SELECT and DELETE.
FOR excess IN
    WITH objects (kind, name, acl, owner) AS (
        SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass::text, relacl, relowner FROM pg_class
         WHERE oid IN (format('%I.outbox_events', current_schema())::regclass,
                       pg_get_serial_sequence(format('%I.outbox_events', current_schema()), 'id')::regclass)
        UNION ALL
        SELECT 'FUNCTION', oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)), proowner FROM pg_proc
         WHERE oid = format('%I.outbox_capture()', current_schema())::regprocedure)
    SELECT kind, name, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role
      FROM objects, aclexplode(acl)
     WHERE grantee <> owner
       AND (grantee = 0 OR grantee::regrole::text IN ('anon', 'authenticated')
            OR grantee IN (SELECT (aclexplode(defaclacl)).grantee FROM pg_default_acl WHERE defaclrole = owner))
     GROUP BY kind, name, grantee
    HAVING grantee = 0 OR array_agg(privilege_type ORDER BY privilege_type) <> '{DELETE,SELECT}'
LOOP
    EXECUTE format('REVOKE ALL ON %s %s FROM %s CASCADE', excess.kind, excess.name, excess.role);
    IF excess.kind = 'TABLE' THEN
        RAISE WARNING 'revoked the privileges of % on table %', excess.role, excess.name
              USING HINT = 'If the puller connects as this role, grant it SELECT and DELETE again.';
    END IF;
END LOOP;

-- Revoking a privilege does not remove the triggers that it has allowed.
FOR excess IN
    SELECT tgname, tgrelid::regclass AS name FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid JOIN pg_proc AS p ON p.oid = tgfoid
     WHERE relowner <> proowner AND NOT tgisinternal AND tgparentid = 0
       AND (tgfoid = format('%I.outbox_capture()', current_schema())::regprocedure
            OR tgrelid = format('%I.outbox_events', current_schema())::regclass)
LOOP
    RAISE WARNING 'trigger % of table % lets another role make or read events', quote_ident(excess.tgname), excess.name
          USING HINT = 'Have it dropped unless you created it.';
END LOOP;
END $install$;
