
-- The section "pulls" of the configuration. It has the pulls whose source keeps their rows, so that one document sets up a
-- replacement for a lost server. An entry stands for a foreign server, its owner's user mapping, and a foreign table.

CREATE OR REPLACE FUNCTION outbox.foreign_login(server oid, role oid) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(jsonb_object_agg(option_name, option_value), '{}')
      FROM pg_options_to_table((SELECT srvoptions FROM pg_foreign_server WHERE oid = server)
                               || (SELECT umoptions FROM pg_user_mappings WHERE srvid = server AND umuser IN (role, 0)
                                    ORDER BY umuser DESC LIMIT 1))
$$;
COMMENT ON FUNCTION outbox.foreign_login IS 'Internal. The options of a foreign server, and those of the role''s user mapping.';

CREATE OR REPLACE FUNCTION outbox.pull_entries() RETURNS TABLE (name text, entry jsonb, secrets jsonb)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT name, jsonb_strip_nulls(jsonb_build_object('connection', login - secret_keys, 'server', nullif(srvname::text, name),
                                                      'paused', CASE WHEN paused_at IS NOT NULL THEN coalesce(pause_reason, '') END))
                 || options - '{columns, credentials_command}'::text[]
                 || CASE WHEN columns IS NULL THEN '{}' ELSE jsonb_build_object('columns', columns) END,
           -- A missing secret is null, so that outbox.apply_config() reports when it is added.
           jsonb_build_object('password', login -> 'password', 'sslpassword', login -> 'sslpassword',
                              'credentials_command', options -> 'credentials_command')
      FROM outbox.pull JOIN pg_class AS c ON c.oid = target JOIN pg_namespace AS n ON n.oid = relnamespace
      JOIN pg_foreign_table ON ftrelid = target JOIN pg_foreign_server AS s ON s.oid = ftserver,
           LATERAL (VALUES (concat(CASE WHEN nspname <> 'public' OR relname ~ '[.]' THEN nspname || '.' END, relname),
                            '{password, sslpassword}'::text[])) AS v (name, secret_keys),
           outbox.foreign_login(s.oid, relowner) AS login,
           -- Only the fields that do not simply use the column of their name.
           LATERAL (SELECT jsonb_object_agg(key, value) FROM jsonb_each_text(options -> 'columns')
                     WHERE value IS DISTINCT FROM (SELECT key FROM pg_attribute WHERE attrelid = target AND attname = key::name)
                   ) AS m (columns)
     WHERE options ? 'keep_for'
$$;
COMMENT ON FUNCTION outbox.pull_entries IS 'Internal. The part of outbox.config_entries() that concerns pulls.';

CREATE OR REPLACE FUNCTION outbox.parse_connection_url(url text) RETURNS jsonb
    LANGUAGE c STABLE STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_parse_connection_url';
COMMENT ON FUNCTION outbox.parse_connection_url IS 'Internal. The parameters that libpq finds in a URL. Null if the URL is invalid.';

-- Entries are compared in this form, so that a URL equals what was stored for it, and its password counts as a secret.
CREATE OR REPLACE FUNCTION outbox.normalize_pull_entry(name text, entry jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    login CONSTANT jsonb := CASE jsonb_typeof(entry -> 'connection') WHEN 'object' THEN entry -> 'connection'
                                 WHEN 'string' THEN outbox.parse_connection_url(entry ->> 'connection') END;
BEGIN
    IF login IS NULL THEN
        RAISE invalid_parameter_value
            USING MESSAGE = format('pulls."%s": "connection" is not a valid URL or an object of libpq''s parameters', left(name, 100)),
                  HINT = 'Write postgres://user:password@host/dbname?sslmode=require, or {"host": "...", "dbname": "...", "user": "..."}. '
                         'In a URL, percent-encode the password (%40 for @, %2F for /, %25 for %), and use only parameters of libpq.';
    END IF;
    RETURN entry || jsonb_build_object('connection', login - '{password, sslpassword}'::text[])
                 || jsonb_strip_nulls(jsonb_build_object('password', coalesce(entry ->> 'password', login ->> 'password'),
                                                         'sslpassword', coalesce(entry ->> 'sslpassword', login ->> 'sslpassword')));
END
$$;
COMMENT ON FUNCTION outbox.normalize_pull_entry IS 'Internal. Makes a pull''s "connection" an object, with its passwords beside it.';

CREATE OR REPLACE FUNCTION outbox.replace_foreign_options(object text, present text[], wanted jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    EXECUTE coalesce((
        SELECT format('ALTER %s OPTIONS (%s)', object, string_agg(
                   CASE WHEN value IS NULL THEN format('DROP %I', option_name)
                        ELSE format('%s %I %L', CASE WHEN option_name IS NULL THEN 'ADD' ELSE 'SET' END, key, value) END, ', '))
          FROM pg_options_to_table(present) FULL JOIN jsonb_each_text(wanted) ON key = option_name
         WHERE value IS DISTINCT FROM option_value HAVING count(*) > 0), '');
END
$$;
COMMENT ON FUNCTION outbox.replace_foreign_options IS 'Internal. Gives a foreign server or a user mapping exactly these options.';

CREATE OR REPLACE FUNCTION outbox.has_destination() RETURNS boolean LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.config_entries()
                    WHERE section IN ('relays', 'webhooks')
                      AND ((section, name) <> ('relays', 'default') OR entry - 'paused' <> '{}'
                           OR (SELECT source <> 'default' FROM pg_settings AS s WHERE s.name = 'outbox_relay.amqp_url')))
$$;
COMMENT ON FUNCTION outbox.has_destination IS 'Internal. Whether there is a webhook, or a relay other than an unused "default".';

-- The columns are written out, because IMPORT FOREIGN SCHEMA would change the settings of a pooler's session.
CREATE OR REPLACE FUNCTION outbox.apply_pull_entry(name text, entry jsonb, starts_paused boolean, pause_reason text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
    parts CONSTANT text[] := regexp_match(name, '^(?:([^.]+)[.])?(.+)$');
    schema_name CONSTANT text := coalesce(parts[1], 'public');
    table_name CONSTANT text := format('%I.%I', schema_name, parts[2]);
    server CONSTANT text := coalesce(entry ->> 'server', name);
    of_user CONSTANT text[] := '{user, password, password_required, sslcert, sslkey, sslpassword}';
    login jsonb;
    mapping text;
BEGIN
    IF entry IS NULL THEN
        PERFORM outbox.untrack(table_name::regclass);
        RETURN;
    ELSIF octet_length(name) > 63 THEN
        RAISE name_too_long USING MESSAGE = 'the name has more than 63 bytes', HINT = 'It becomes the name of a foreign table.';
    -- A destination that is added later gets none of the pulled events, and the source would then delete them.
    ELSIF NOT EXISTS (SELECT FROM outbox.pull WHERE target = to_regclass(table_name)) AND NOT outbox.has_destination() THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'no relay or webhook would get the pulled events',
              HINT = 'Add your destinations to the configuration. For RabbitMQ, set outbox_relay.amqp_url first.';
    END IF;
    SELECT jsonb_object_agg(key, value) INTO login
      FROM jsonb_each_text(entry -> 'connection' || jsonb_strip_nulls(jsonb_build_object('password', entry -> 'password',
                                                                                        'sslpassword', entry -> 'sslpassword')));
    IF EXISTS (SELECT FROM pg_foreign_server
                WHERE srvname = server AND to_regclass(table_name) IS NULL
                  AND outbox.foreign_login(oid, to_regrole(quote_ident(current_user))) <> login) THEN
        RAISE duplicate_object USING MESSAGE = format('the foreign server "%s" exists, with another connection', server),
              HINT = 'Give the pull another name, or another "server".';
    END IF;
    CREATE EXTENSION IF NOT EXISTS postgres_fdw SCHEMA public;
    EXECUTE format($create$
        CREATE SERVER IF NOT EXISTS %1$I FOREIGN DATA WRAPPER postgres_fdw;
        CREATE SCHEMA IF NOT EXISTS %2$I;
        CREATE FOREIGN TABLE IF NOT EXISTS %3$s (
            id bigint, event_id uuid, event_type text, entity_type text, entity_id text, ordering_key text, payload json,
            workspace_id text, project_id text, initiator_id text, initiator_type text, schema_version text, headers jsonb,
            created_at timestamptz, transaction_id xid8
        ) SERVER %1$I OPTIONS (schema_name 'outbox', table_name 'sql_edition_event')$create$, server, schema_name, table_name);
    IF NOT EXISTS (SELECT FROM pg_foreign_table JOIN pg_foreign_server AS s ON s.oid = ftserver
                    WHERE ftrelid = table_name::regclass AND srvname = server) THEN
        RAISE duplicate_table USING MESSAGE = format('%s exists, and is no foreign table of the server "%s"', table_name, server),
              HINT = 'Give the pull another name, or name the table''s "server".';
    END IF;
    mapping := (SELECT format('FOR %s SERVER %I', relowner::regrole, server) FROM pg_class WHERE oid = table_name::regclass);
    EXECUTE 'CREATE USER MAPPING IF NOT EXISTS ' || mapping;
    PERFORM outbox.replace_foreign_options(format('SERVER %I', server), srvoptions, login - of_user),
            outbox.replace_foreign_options('USER MAPPING ' || mapping, umoptions,
                                           login - ARRAY(SELECT jsonb_object_keys(login - of_user)))
       FROM pg_foreign_server AS s JOIN pg_user_mappings ON srvid = s.oid JOIN pg_class AS c ON relowner = umuser
      WHERE s.srvname = server AND c.oid = table_name::regclass;
    IF entry -> 'credentials_command' = 'null' THEN
        entry := entry - 'credentials_command';
    END IF;
    IF NOT outbox.adopt(table_name::regclass, entry - '{connection, server, password, sslpassword, paused}'::text[]) ? 'keep_for' THEN
        RAISE invalid_parameter_value USING MESSAGE = '"keep_for" must be positive',
              HINT = 'The configuration has only pulls that keep their rows. For any other, call outbox.adopt().';
    END IF;
    PERFORM outbox.pause_destination('pull', table_name, pause_reason) WHERE starts_paused;
END
$$;
COMMENT ON FUNCTION outbox.apply_pull_entry IS 'Internal. Creates, alters or ends one pull for outbox.apply_config().';
