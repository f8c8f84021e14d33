-- Columns: what a table has right now, and which of its types are safe to convert to JSON.

IF NOT is_update THEN
    CREATE TYPE outbox.table_column AS (
        number      int,
        name        text,
        type        oid,
        base_type   oid,        -- without domains
        conversion  text,       -- see conversion_of()
        starts_live boolean,    -- see starts_live()
        mark        int         -- see 45_marks.sql
    );
END IF;

CREATE OR REPLACE FUNCTION outbox.is_built_in(type oid) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN type < 10000;
END $$;

-- to_json() runs a user-defined type's cast to json, and the trigger would run it with the installer's privileges.
--   built-in  to_json() looks for no cast.
--   text      An enum or another scalar without a cast, or an array of them. Its text gives the same JSON, and runs no
--             cast that its owner may add later.
--   checked   Any other type, also one that is too new for the snapshot. Each row must ask is_trusted().
CREATE OR REPLACE FUNCTION outbox.conversion_of(type oid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN outbox.is_built_in(type) THEN 'built-in'
                WHEN EXISTS (SELECT FROM pg_type AS scalar
                              WHERE scalar.oid = (SELECT coalesce(nullif(typelem, 0), oid) FROM pg_type WHERE oid = type)
                                AND typtype NOT IN ('c', 'd')
                                AND NOT EXISTS (SELECT FROM pg_cast WHERE castsource = scalar.oid AND casttarget = 'json'::regtype))
                THEN 'text' ELSE 'checked' END;
END $$;

-- Whether a catalog row has a newer version than the snapshot shows.
CREATE OR REPLACE FUNCTION outbox.is_outdated(catalog text, xmax xid, ctid tid) RETURNS boolean LANGUAGE sql
RETURN xmax <> 0 AND currtid2(catalog, ctid) <> ctid;

-- A type is trusted if the installer or a superuser owns it, its cast and all types in it. Looking only at casts would not
-- do, because a type's owner can create one at any moment. Arrays and domains never use casts of their own.
CREATE OR REPLACE FUNCTION outbox.is_trusted(whole oid) RETURNS boolean
    LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
    is_trusted boolean;
    has_changed boolean;
BEGIN
    WITH RECURSIVE parts (type) AS (
        SELECT whole
        UNION ALL
        SELECT part FROM parts, LATERAL (SELECT typrelid, typbasetype, typelem FROM pg_type WHERE oid = type OFFSET 0) AS t,
               LATERAL (SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0
                        UNION ALL SELECT greatest(typbasetype, typelem)) AS inner_types(part)
         WHERE NOT outbox.is_built_in(part))
    SELECT bool_and(pg_has_role(owner, current_user, 'MEMBER')), bool_or(is_outdated) INTO is_trusted, has_changed
      FROM parts, LATERAL (SELECT typtype, typelem, typowner, typrelid, xmax, ctid FROM pg_type WHERE oid = type OFFSET 0) AS t,
           LATERAL (SELECT CASE WHEN typtype <> 'd' AND typelem = 0 THEN typowner END, outbox.is_outdated('pg_type', xmax, ctid)
                    UNION ALL
                    SELECT proowner, outbox.is_outdated('pg_proc', xmax, ctid) FROM pg_proc
                     WHERE oid = (SELECT castfunc FROM pg_cast WHERE castsource = type AND casttarget = 'json'::regtype)
                    UNION ALL
                    SELECT NULL, outbox.is_outdated('pg_class', xmax, ctid) FROM pg_class WHERE oid = typrelid
                    UNION ALL
                    SELECT NULL, outbox.is_outdated('pg_attribute', xmax, ctid) FROM pg_attribute WHERE attrelid = typrelid
                   ) AS facts(owner, is_outdated);
    IF has_changed AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE serialization_failure USING HINT = 'Retry the transaction.',
            MESSAGE = format('type %s has changed since the snapshot of this transaction', whole::regtype);
    END IF;
    RETURN has_changed IS FALSE AND is_trusted IS NOT FALSE;    -- has_changed is null if the snapshot lacks the type
END $$;

CREATE OR REPLACE FUNCTION outbox.is_number(type oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN type::regtype::text IN ('smallint', 'integer', 'bigint', 'real', 'double precision', 'numeric');
END $$;

-- Whether a new row has null, false or 0 here. If not, the column cannot show with certainty that a row is soft-deleted.
-- A default that uses other objects is not printed: in an old snapshot they may be gone, and pg_get_expr() would fail.
CREATE OR REPLACE FUNCTION outbox.starts_live(target regclass, c outbox.table_column) RETURNS boolean LANGUAGE plpgsql STABLE AS $body$
BEGIN
    RETURN (SELECT CASE
                WHEN attnotnull AND c.base_type <> 'boolean'::regtype AND NOT outbox.is_number(c.base_type) THEN false
                WHEN attgenerated <> '' THEN true
                WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_attrdef'::regclass AND objid = d.oid
                                                     AND deptype = 'n' AND refobjid <> c.type) THEN false
                ELSE coalesce(pg_get_expr(adbin, adrelid), typdefault) ~ $$^[(']*(NULL|false|0|0\.0+)[)']*(::[^+*/-]+)?\Z$$ END
              FROM pg_attribute JOIN pg_type AS t ON t.oid = atttypid
              LEFT JOIN pg_attrdef AS d ON adrelid = attrelid AND adnum = attnum
             WHERE attrelid = target AND attnum = c.number) IS NOT FALSE;
END $body$;

-- See 45_marks.sql.
CREATE OR REPLACE FUNCTION outbox.mark_in(options text[]) RETURNS int LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN substring(options::text FROM '=0e([0-9]{1,9})')::int;
END $$;

-- In a REPEATABLE READ transaction, pg_attribute can show the columns from before an ALTER TABLE, while rows have the new
-- ones. Names and types decide what is hidden and safe, so they come from the catalog cache, which ignores snapshots.
-- Virtual columns are left out, because a trigger does not get their values.
CREATE OR REPLACE FUNCTION outbox.columns_of(target regclass) RETURNS outbox.table_column[] LANGUAGE plpgsql AS $$
DECLARE
    columns outbox.table_column[] := '{}';
    c outbox.table_column;
    is_virtual boolean;
BEGIN
    FOR number IN 1 .. 1600 LOOP
        c.number := number;
        c.name := (pg_identify_object_as_address('pg_class'::regclass, target, number)).object_names[3];
        EXIT WHEN c.name IS NULL;
        CONTINUE WHEN has_column_privilege(target, number::smallint, 'SELECT') IS NULL;     -- dropped
        SELECT attgenerated = 'v', outbox.mark_in(attoptions) INTO is_virtual, c.mark
          FROM pg_attribute WHERE attrelid = target AND attnum = number;
        CONTINUE WHEN is_virtual;
        EXECUTE format('SELECT pg_typeof(%1$s), pg_typeof(coalesce(%1$s, NULL))', format('(NULL::%s).%I', target, c.name))
           INTO c.type, c.base_type;
        c.conversion := outbox.conversion_of(c.base_type);
        c.starts_live := outbox.starts_live(target, c);
        columns := columns || c;
    END LOOP;
    RETURN columns;
END $$;

CREATE OR REPLACE FUNCTION outbox.column_names(columns outbox.table_column[]) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN ARRAY(SELECT name FROM unnest(columns));

CREATE OR REPLACE FUNCTION outbox.virtual_columns(target regclass) RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = target AND attgenerated = 'v' AND NOT attisdropped);

CREATE OR REPLACE FUNCTION outbox.name_of(target regclass) RETURNS text[] LANGUAGE sql STABLE
RETURN (pg_identify_object_as_address('pg_class'::regclass, target, 0)).object_names;

-- The columns in the expression of a generated one.
CREATE OR REPLACE FUNCTION outbox.inputs_of(target regclass, generated int, columns outbox.table_column[]) RETURNS text[]
    LANGUAGE sql STABLE
RETURN ARRAY(SELECT name FROM pg_attrdef AS d JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
               JOIN unnest(columns) ON refobjid = target AND refobjsubid = number
              WHERE adrelid = target AND adnum = generated AND number <> generated);

-- The argument of outbox.secret_columns(). "added" has the names that columns have just got.
CREATE OR REPLACE FUNCTION outbox.described_columns(target regclass, columns outbox.table_column[], added text[]) RETURNS jsonb
    LANGUAGE sql STABLE
RETURN (SELECT jsonb_agg(jsonb_build_object('name', name, 'type', base_type, 'is_new', name = ANY (added), 'inputs',
                                            CASE WHEN attgenerated <> '' THEN outbox.inputs_of(target, number, columns) END)
                         ORDER BY number)
          FROM unnest(columns) LEFT JOIN pg_attribute ON attrelid = target AND attnum = number);

CREATE OR REPLACE FUNCTION outbox.was_altered_since_snapshot(target regclass) RETURNS boolean LANGUAGE sql
RETURN EXISTS (SELECT FROM pg_class WHERE oid = target AND outbox.is_outdated('pg_class', xmax, ctid))
    OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND outbox.is_outdated('pg_attribute', xmax, ctid));

-- The columns of the primary key, else of the replica identity, else of the oldest unique index on NOT NULL columns.
-- Old rows can have nulls despite a constraint that is NOT VALID.
CREATE OR REPLACE FUNCTION outbox.key_of(target regclass, columns outbox.table_column[]) RETURNS text[] LANGUAGE sql STABLE
RETURN (SELECT array_agg(c.name ORDER BY place)
          FROM pg_index CROSS JOIN unnest(indkey) WITH ORDINALITY AS k(number, place)
          LEFT JOIN unnest(columns) AS c USING (number) LEFT JOIN pg_attribute ON attrelid = target AND attnum = c.number
         WHERE indrelid = target AND indisunique AND (indisvalid OR indisprimary) AND indpred IS NULL AND place <= indnkeyatts
         GROUP BY indexrelid
        HAVING bool_and(attnotnull IS TRUE AND NOT EXISTS (
                   SELECT FROM pg_constraint WHERE conrelid = target AND contype = 'n' AND NOT convalidated AND conkey[1] = attnum))
         ORDER BY bool_or(indisprimary) DESC, bool_or(indisreplident) DESC, indexrelid LIMIT 1);

-- Whether these columns are unique at every moment (true), only at the commit (false), or not at all (null).
-- As in the extension, those that partition the table need not be among them.
CREATE OR REPLACE FUNCTION outbox.is_immediate_key(target regclass, numbers int[]) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT indimmediate FROM pg_index CROSS JOIN unnest(indkey) WITH ORDINALITY AS k (number, place)
          LEFT JOIN pg_attribute ON attrelid = target AND attnum = number LEFT JOIN pg_partitioned_table ON partrelid = target
         WHERE indrelid = target AND indisunique AND indisvalid AND indpred IS NULL AND place <= indnkeyatts
         GROUP BY indexrelid, indimmediate
        HAVING bool_and((attnotnull AND (number = ANY (numbers) OR number = ANY (partattrs))) IS TRUE) ORDER BY 1 DESC LIMIT 1);

-- Column numbers keep their meaning for as long as this stays the same. A restore into another cluster can repeat an OID.
CREATE OR REPLACE FUNCTION outbox.identity_of(target regclass) RETURNS text LANGUAGE sql
RETURN format('%s/%s', (pg_control_system()).system_identifier, target::oid);

CREATE OR REPLACE FUNCTION outbox.digest(value text) RETURNS text LANGUAGE sql STABLE
RETURN encode(sha256(convert_to(value, getdatabaseencoding())), 'hex');

-- All that a generated function assumes about these tables. For a rule that reads tables, that includes who may, and their
-- partitions. It is 'outdated' if the snapshot lacks a change, so that the function then takes the dynamic way.
--
-- Each new session pays for this, and many applications connect for each request. So it is one plain query.
CREATE OR REPLACE FUNCTION outbox.traits_of(relations oid[], is_read boolean) RETURNS text LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    traits text := (pg_control_system()).system_identifier;
    relation oid;
    r record;
BEGIN
    FOREACH relation IN ARRAY relations LOOP
        FOR r IN SELECT tableoid, xmax, ctid, concat(oid::regclass, ROW(oid, relispartition),
                                                     CASE WHEN is_read THEN ROW(relowner, relacl, relrowsecurity, relforcerowsecurity) END)
                   FROM pg_class WHERE oid = relation
                 UNION ALL
                 SELECT tableoid, xmax, ctid, concat(ROW(attnum, attname, atttypid, attnotnull, attgenerated, attoptions),
                                                     CASE WHEN atttypid >= 10000 THEN outbox.traits_of_type(atttypid) END)
                   FROM pg_attribute WHERE attrelid = relation AND attnum > 0
                 UNION ALL SELECT tableoid, xmax, ctid, concat(adnum, adbin) FROM pg_attrdef WHERE adrelid = relation
                 UNION ALL SELECT tableoid, xmax, ctid, concat(indkey, indimmediate) FROM pg_index
                            WHERE indrelid = relation AND indisunique AND indisvalid
                 UNION ALL SELECT tableoid, xmax, ctid, inhrelid::text FROM pg_inherits WHERE inhparent = relation AND is_read
                 ORDER BY 1, 4 LOOP
            IF r.xmax <> 0 THEN
                IF outbox.is_outdated(r.tableoid::regclass::text, r.xmax, r.ctid) THEN
                    RETURN 'outdated';
                END IF;
            END IF;
            traits := traits || r.concat;
        END LOOP;
    END LOOP;
    RETURN outbox.digest(traits);
END $$;

CREATE OR REPLACE FUNCTION outbox.traits_of_type(type oid) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT concat(oid::regtype, typdefault, outbox.conversion_of(coalesce(nullif(typbasetype, 0), oid)),
                          ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = type ORDER BY 1)) FROM pg_type WHERE oid = type);
END $$;

-- IMMUTABLE is untrue on purpose, and stands in for event triggers, which need a superuser. The planner replaces a call with
-- its result, and a plan with a regclass constant is discarded when that table is altered. So a session runs this once,
-- and again after each ALTER TABLE. Each table must be a constant of its own.
CREATE OR REPLACE FUNCTION outbox.has_traits(traits text, is_read boolean, VARIADIC relations regclass[]) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN traits <> 'outdated' AND traits = outbox.traits_of(relations::oid[], is_read);
END $$;

-- An installed trigger function may call this, and an update may lack the privileges to rewrite it.
CREATE OR REPLACE FUNCTION outbox.cached_fingerprint(target regclass) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN outbox.digest(outbox.identity_of(target) || outbox.columns_of(target)::text);
END $$;

