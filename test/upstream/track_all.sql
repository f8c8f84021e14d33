-- Tracks every new table, and writes its rows into the log as checkpoints for oracle.py. A table's entity is its OID.
--
-- ALTER and DROP change rows without row events. So a table is compared before such a command, and gets a new baseline after it.
-- A checkpoint is an event too, so it has its place among the table's events, and is rolled back with them.
CREATE SCHEMA oracle;

-- A step of an isolation test must not wait for a further lock, and does not see what the other sessions write.
CREATE FUNCTION oracle.is_alone() RETURNS boolean
    RETURN current_setting('application_name') !~ '^isolation/.*/(?!control connection)';

CREATE VIEW oracle.tables AS
    SELECT oid, relname, relnamespace, relkind, relispartition, reloftype FROM pg_class
     WHERE relkind IN ('r', 'p') AND relpersistence <> 't'
       AND relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace, 'outbox'::regnamespace);

CREATE VIEW oracle.columns AS
    SELECT attrelid, attnum, attname, atttypid, attnotnull FROM pg_attribute
     WHERE attnum > 0 AND NOT attisdropped AND attgenerated <> 'v';

CREATE FUNCTION oracle.rule_of(tab oid) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT outbox.rule_of(tgargs) FROM pg_trigger WHERE tgrelid = tab AND tgname = '!outbox_capture' AND tgparentid = 0);
END $$;

-- Most tables of the suites have no primary key. Another column then identifies their rows, except those where it is null.
-- Such a rule cannot coalesce, but it can wait for the commit.
CREATE FUNCTION oracle.wanted_rule(tab oid) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    coalesces boolean := current_setting('oracle.rules') = 'coalescing';
BEGIN
    RETURN jsonb_build_object('entity', tab::text, 'prefix', 'row', 'soft_delete', NULL) || coalesce(
        (SELECT jsonb_build_object('schema_version', 'key ' || indkey::text, 'coalesce', coalesces)
           FROM pg_index WHERE indrelid = tab AND indisprimary AND indisvalid),
        (SELECT jsonb_build_object('schema_version', 'column ' || attnum, 'entity_id', ARRAY[attname],
                                   'condition', format('num_nulls(%I) = 0', attname), 'search_path', 'pg_catalog',
                                   'serialize', CASE WHEN coalesces THEN '"commit"' ELSE 'false' END::jsonb)
           FROM oracle.columns WHERE attrelid = tab ORDER BY attnotnull DESC, attnum LIMIT 1));
END $$;

-- A rule is replaced only if the table's key has changed, which its schema_version shows. It must follow other changes by itself.
CREATE FUNCTION oracle.track(tab oid) RETURNS void LANGUAGE plpgsql SET outbox.replace_rules = on AS $$
DECLARE
    wanted jsonb := oracle.wanted_rule(tab);
BEGIN
    IF wanted ->> 'schema_version' <> coalesce(oracle.rule_of(tab) ->> 'schema_version', '') THEN
        PERFORM outbox.track(tab, wanted);
    END IF;
END $$;

-- With all their ancestors and descendants. Unlike pg_partition_tree(), it takes no locks.
CREATE FUNCTION oracle.families(tabs oid[]) RETURNS oid[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(WITH RECURSIVE family(member) AS (
                     SELECT unnest(tabs)
                      UNION
                     SELECT unnest(ARRAY[inhrelid, inhparent]) FROM family JOIN pg_inherits ON member IN (inhrelid, inhparent))
                 SELECT member FROM family ORDER BY 1);
END $$;

-- The query is planned under the script's search_path, which the expressions of the table's indexes may need.
CREATE FUNCTION oracle.fetch_as_payload(query refcursor, OUT result text[]) LANGUAGE plpgsql
    SET DateStyle = ISO SET IntervalStyle = postgres SET TimeZone = UTC SET extra_float_digits = 1 SET bytea_output = hex
    SET lc_monetary = 'C' SET quote_all_identifiers = off SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    FETCH query INTO result;
    CLOSE query;
END $$;

-- Null if the rows cannot be known from here on: a capture trigger is disabled, or a partition is foreign or half detached.
CREATE FUNCTION oracle.rows_of(tab oid) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    is_partitioned boolean := (SELECT relkind = 'p' FROM pg_class WHERE oid = tab);
    parts oid[] := CASE WHEN is_partitioned THEN oracle.families(ARRAY[tab]) ELSE ARRAY[tab] END;
    query refcursor;
BEGIN
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (parts) AND tgname = '!outbox_capture' AND tgenabled = 'D')
       OR EXISTS (SELECT FROM pg_inherits WHERE inhrelid = ANY (parts) AND inhdetachpending)
       OR EXISTS (SELECT FROM pg_foreign_table WHERE ftrelid = ANY (parts)) THEN
        RETURN NULL;
    END IF;
    OPEN query FOR
    EXECUTE format('SELECT ARRAY(SELECT to_json(r.*)::text FROM (SELECT %s FROM %s %s WHERE %s) AS r)',
                   (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM oracle.columns
                     WHERE attrelid = tab AND (oracle.rule_of(tab) -> 'hidden' ? attname) IS NOT TRUE),
                   CASE WHEN NOT is_partitioned THEN 'ONLY' END, tab::regclass,
                   coalesce(oracle.rule_of(tab) ->> 'condition', 'true'));
    RETURN oracle.fetch_as_payload(query);
END $$;

CREATE FUNCTION oracle.checkpoint(kind text, tabs oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM outbox.emit(kind, entity_type => oid::text, payload => jsonb_build_object(
                'table', relname, 'script', split_part(current_setting('application_name'), '/', 2),
                'coalesces', oracle.rule_of(oid) -> 'coalesce', 'rows', CASE WHEN oracle.is_alone() THEN oracle.rows_of(oid) END))
       FROM oracle.tables WHERE oid = ANY (tabs) AND oracle.rule_of(oid) IS NOT NULL;
END $$;

-- Before a command, only its text says which tables it may change. A table too many costs only time.
CREATE FUNCTION oracle.tables_in_command(tag text) RETURNS oid[] LANGUAGE plpgsql AS $$
DECLARE
    words name[] := ARRAY(SELECT coalesce(word[1], lower(word[2]))
                            FROM regexp_matches(current_query(), '"([^"]+)"|(\w+)', 'g') word);
    tabs oid[] := ARRAY(SELECT oid FROM oracle.tables WHERE relname = ANY (words));
BEGIN
    IF tag = 'DROP SCHEMA' THEN
        tabs := ARRAY(SELECT t.oid FROM oracle.tables t JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = ANY (words));
    END IF;
    -- Tables also change with the types that they contain, at any depth.
    RETURN oracle.families(tabs || ARRAY(
        WITH RECURSIVE users(type, tab) AS (
            SELECT oid, 0::oid FROM pg_type WHERE typname = ANY (words) AND typnamespace <> 'pg_catalog'::regnamespace
             UNION
            SELECT coalesce((SELECT reltype FROM pg_class WHERE oid = objid), objid), objid
              FROM users JOIN pg_depend ON refclassid = 'pg_type'::regclass AND refobjid = type)
        SELECT tab FROM users));
END $$;

-- Does what the manual asks of a migration that attaches a tracked table, or drops a column of its entity_id.
CREATE FUNCTION oracle.untrack_for_command(tabs oid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    command text := replace(lower(current_query()), '"', '');
    attached text := 'attach\s+partition\s+(?:\w+\.)?(\w+)';
    dropped text := '\mdrop\s+(?:column\s+|attribute\s+)?(?:if exists\s+)?(\w+)';
BEGIN
    PERFORM outbox.untrack(oid) FROM oracle.tables, oracle.rule_of(oid) AS rule
      WHERE oid = ANY (tabs) AND rule IS NOT NULL
        AND (relname IN (SELECT (regexp_matches(command, attached, 'g'))[1])
             OR rule -> 'entity_id' ?| ARRAY(SELECT (regexp_matches(command, dropped, 'g'))[1]));
END $$;

CREATE FUNCTION oracle.before_command(tag text) RETURNS void LANGUAGE plpgsql SET oracle.busy = on AS $$
DECLARE
    tabs oid[] := oracle.tables_in_command(tag);
BEGIN
    IF oracle.is_alone() THEN
        PERFORM oracle.checkpoint('compare', tabs);
    END IF;
    IF tag LIKE 'ALTER %' THEN
        PERFORM oracle.untrack_for_command(tabs);
    END IF;
    PERFORM set_config('oracle.changing', tabs::text, false);
END $$;

CREATE FUNCTION oracle.after_command(tag text) RETURNS void LANGUAGE plpgsql SET oracle.busy = on AS $$
DECLARE
    tabs oid[];
    tab regclass;
BEGIN
    IF tag ~ '^(ALTER|DROP) ' THEN
        tabs := current_setting('oracle.changing');
    ELSE
        tabs := ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands() WHERE object_type = 'table' AND command_tag !~ '^ALTER');
        FOR tab IN SELECT oid FROM oracle.tables WHERE oid = ANY (tabs) LOOP
            EXECUTE format('CREATE OR REPLACE TRIGGER "~compare" BEFORE TRUNCATE ON %1$s EXECUTE FUNCTION oracle.on_truncate();
                            CREATE OR REPLACE TRIGGER "!baseline" AFTER TRUNCATE ON %1$s EXECUTE FUNCTION oracle.on_truncate()',
                           tab);
        END LOOP;
    END IF;
    IF oracle.is_alone() OR tag LIKE 'CREATE %' THEN
        PERFORM oracle.track(oid) FROM oracle.tables WHERE oid = ANY (tabs) AND NOT relispartition;
    END IF;
    -- A step's baseline is unknown, which ends the table's checks. So the steps that leave the rows as they are get none.
    IF oracle.is_alone() OR current_query() ~* '\m(create|attach|detach|drop table|column|disable)\M' THEN
        PERFORM oracle.checkpoint('baseline', tabs);
    END IF;
END $$;

-- TRUNCATE would hide earlier faults. That of a single partition makes no row event.
CREATE FUNCTION oracle.on_truncate() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    root oid := coalesce(pg_partition_root(TG_RELID), TG_RELID);
BEGIN
    IF root <> TG_RELID AND current_query() !~* ('\m' || TG_TABLE_NAME || '\M') THEN
        RETURN NULL;
    ELSIF TG_WHEN = 'BEFORE' AND oracle.is_alone() THEN
        PERFORM oracle.checkpoint('compare', ARRAY[root]);
    ELSIF TG_WHEN = 'AFTER' AND root <> TG_RELID THEN
        PERFORM oracle.checkpoint('baseline', ARRAY[root]);
    END IF;
    RETURN NULL;
END $$;

-- The scripts change the planner's settings, which would make these queries slow.
CREATE FUNCTION oracle.on_command() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
    SET client_min_messages = error SET plan_cache_mode = force_generic_plan SET max_parallel_workers_per_gather = 0
    SET enable_seqscan = off SET enable_indexscan = on SET enable_nestloop = on SET jit = off AS $$
BEGIN
    IF current_setting('oracle.busy', true) = 'on' THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        PERFORM oracle.before_command(TG_TAG);
    ELSE
        PERFORM oracle.after_command(TG_TAG);
    END IF;
END $$;

CREATE EVENT TRIGGER "~before" ON ddl_command_start
    WHEN TAG IN ('ALTER TABLE', 'ALTER TYPE', 'DROP TABLE', 'DROP TYPE', 'DROP DOMAIN', 'DROP SCHEMA')
    EXECUTE FUNCTION oracle.on_command();
-- By its name, it fires after the extension's event triggers.
CREATE EVENT TRIGGER "~after" ON ddl_command_end
    WHEN TAG IN ('ALTER TABLE', 'ALTER TYPE', 'DROP TABLE', 'DROP TYPE', 'DROP DOMAIN', 'DROP SCHEMA',
                 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE SCHEMA')
    EXECUTE FUNCTION oracle.on_command();
