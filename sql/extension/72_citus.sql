
-- A Citus cluster, in which each node delivers the events of its own shards. The workers get their configuration from
-- the coordinator, and report their problems to it. Only PL/pgSQL calls Citus's functions, which may not exist.

CREATE OR REPLACE FUNCTION outbox.is_citus_coordinator() RETURNS boolean
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF to_regclass('pg_catalog.pg_dist_local_group') IS NULL THEN
        RETURN false;
    END IF;
    RETURN (SELECT groupid = 0 FROM pg_dist_local_group);
END
$$;
COMMENT ON FUNCTION outbox.is_citus_coordinator IS 'Internal. Whether this database is the coordinator of a Citus cluster.';

-- Citus copies neither user mappings, nor the privileges on an extension's objects, nor servers that are older than itself.
CREATE OR REPLACE FUNCTION outbox.shared_objects() RETURNS TABLE (step integer, name text, create_command text, drop_command text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH servers AS (
        SELECT s.* FROM pg_foreign_server AS s JOIN pg_foreign_data_wrapper AS w ON w.oid = srvfdw WHERE fdwname = 'outbox_relay'
    ), members AS (
        SELECT classid, objid FROM pg_depend JOIN pg_extension AS e ON e.oid = refobjid
         WHERE extname = 'outbox_relay' AND refclassid = 'pg_extension'::regclass AND deptype = 'e'
    ), guarded (object, owner, acl) AS (
        SELECT 'SCHEMA outbox', nspowner, nspacl FROM pg_namespace WHERE nspname = 'outbox'
        UNION ALL
        SELECT 'ROUTINE ' || oid::regprocedure, proowner, coalesce(proacl, acldefault('f', proowner))
          FROM pg_proc WHERE (tableoid, oid) IN (TABLE members)
        UNION ALL
        SELECT 'TABLE ' || oid::regclass, relowner, relacl FROM pg_class WHERE (tableoid, oid) IN (TABLE members) AND relkind <> 'S'
    ), with_options (step, name, clause, options) AS (
        SELECT 1, format('SERVER %I', srvname), ' FOREIGN DATA WRAPPER outbox_relay', srvoptions FROM servers
        UNION ALL
        SELECT 2, format('USER MAPPING FOR %s SERVER %I', coalesce(nullif(umuser, 0)::regrole::text, 'PUBLIC'), srvname), '', umoptions
          FROM pg_user_mapping JOIN servers AS s ON s.oid = umserver
    )
    SELECT step, name,
           concat('CREATE ', name, clause,
                  (SELECT ' OPTIONS (' || string_agg(format('%I %L', option_name, option_value), ', ' ORDER BY option_name COLLATE "C") || ')'
                     FROM pg_options_to_table(options))),
           concat('DROP ', name, CASE step WHEN 1 THEN ' CASCADE' END)
      FROM with_options
    UNION
    SELECT 3, concat(what, ' TO ', role), concat('GRANT ', what, ' TO ', role), concat('REVOKE ', what, ' FROM ', role, ' CASCADE')
      FROM guarded, aclexplode(acl),
           LATERAL (SELECT privilege_type || ' ON ' || object, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')) AS g (what, role)
     WHERE grantee <> owner
$$;
COMMENT ON FUNCTION outbox.shared_objects IS
    'Internal. Lists the servers, user mappings and privileges that all nodes of a Citus cluster must have, in the order of their creation.';

-- Inboxes and pulls stay on one node, because each node would only recognize its own duplicates.
CREATE OR REPLACE FUNCTION outbox.shared_config() RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object('config', outbox.export_config(true) - '{inboxes, pulls, archive}'::text[],
                              'objects', (SELECT jsonb_agg(o ORDER BY step) FROM outbox.shared_objects() AS o))
$$;
COMMENT ON FUNCTION outbox.shared_config IS 'Internal. Returns what outbox.distribute_config() copies, with its secrets.';

-- A node is paused separately, and an old signing secret expires by each node's clock.
CREATE OR REPLACE FUNCTION outbox.shared_config_hash() RETURNS text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT encode(sha256(convert_to(string_agg(line, E'\n' ORDER BY line COLLATE "C"), 'UTF8')), 'hex')
      FROM (SELECT jsonb_build_array(section, name, jsonb_strip_nulls(entry || secrets) - '{paused, old_secret, old_secret_until}'::text[])::text
              FROM outbox.config_entries() WHERE section NOT IN ('inboxes', 'pulls', 'archive')
            UNION ALL
            SELECT create_command FROM outbox.shared_objects()) AS lines (line)
$$;
COMMENT ON FUNCTION outbox.shared_config_hash IS 'Internal. Returns a value that is equal on nodes with the same configuration.';

-- The worker fetches the document itself. So secrets travel as the result of a query, and never in the text of a
-- statement, which both nodes would show and might log.
CREATE OR REPLACE FUNCTION outbox.fetch_shared_config() RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answer record;
    wanted jsonb;
    item record;
    changes jsonb := '[]';
    undelivered CONSTANT jsonb := (SELECT jsonb_object_agg(concat(kind, 's/', name), backlog + dead) FROM outbox.destinations);
BEGIN
    SELECT * INTO answer FROM run_command_on_coordinator('SELECT outbox.shared_config()');
    IF NOT answer.success THEN
        RAISE connection_failure USING MESSAGE = format('could not read the configuration of the coordinator: %s', answer.result);
    END IF;
    wanted := answer.result;
    PERFORM set_config('citus.enable_ddl_propagation', 'off', true);
    FOR item IN SELECT * FROM outbox.shared_objects()
                 WHERE create_command NOT IN (SELECT jsonb_array_elements(wanted -> 'objects') ->> 'create_command') ORDER BY step DESC LOOP
        EXECUTE item.drop_command;
        changes := changes || jsonb_build_object('section', 'objects', 'name', item.name, 'action', 'dropped');
    END LOOP;
    FOR item IN SELECT * FROM jsonb_to_recordset(wanted -> 'objects') AS o (step integer, name text, create_command text)
                 WHERE create_command NOT IN (SELECT create_command FROM outbox.shared_objects()) ORDER BY step LOOP
        BEGIN
            EXECUTE item.create_command;
        EXCEPTION WHEN OTHERS THEN      -- the context of the original error has the password
            RAISE '%: %', item.name, SQLERRM USING ERRCODE = SQLSTATE;
        END;
        changes := changes || jsonb_build_object('section', 'objects', 'name', item.name, 'action', 'created');
    END LOOP;
    RETURN changes || (SELECT coalesce(jsonb_agg(to_jsonb(c) || jsonb_build_object('undelivered', undelivered -> concat(section, '/', name))), '[]')
                         FROM outbox.apply_config(wanted -> 'config', prune => true) AS c);
END
$$;
COMMENT ON FUNCTION outbox.fetch_shared_config IS
    'Internal. Makes the configuration of this Citus worker equal to the coordinator''s, and returns the changes.';

CREATE OR REPLACE FUNCTION outbox.distribute_config() RETURNS TABLE (node text, section text, name text, action text, changed text[])
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answer record;
    undelivered bigint;
BEGIN
    IF NOT outbox.is_citus_coordinator() THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'this database is not the coordinator of a Citus cluster',
              HINT = 'Call the function there. For other databases, use outbox.export_config() and outbox.apply_config().';
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        RAISE active_sql_transaction USING MESSAGE = 'outbox.distribute_config() cannot run in a transaction that has made changes',
              DETAIL = 'The workers read the committed configuration.', HINT = 'Commit first.';
    END IF;
    FOR answer IN SELECT * FROM run_command_on_workers('SELECT outbox.fetch_shared_config()') ORDER BY nodename, nodeport LOOP
        node := concat(answer.nodename, ':', answer.nodeport);
        IF NOT answer.success THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = format('could not configure node %s: %s', node, answer.result),
                  DETAIL = 'That node is unchanged, but others may have been configured.',
                  HINT = 'Correct the cause, and call the function again. If the node lacks the extension, run CREATE EXTENSION IF NOT EXISTS outbox_relay here.';
        END IF;
        FOR section, name, action, changed, undelivered IN
            SELECT * FROM jsonb_to_recordset(answer.result::jsonb) AS c (section text, name text, action text, changed text[], undelivered bigint)
        LOOP
            IF action = 'dropped' AND undelivered > 0 THEN
                RAISE WARNING 'dropping %."%" has discarded % of its events on node %', section, name, undelivered, node;
            END IF;
            RETURN NEXT;
        END LOOP;
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.distribute_config IS
    'Gives every Citus worker the destinations, secrets, schemas and privileges of this coordinator, and returns the changes. '
    'Errors: object_not_in_prerequisite_state, active_sql_transaction.';
