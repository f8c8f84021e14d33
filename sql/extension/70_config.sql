
-- The configuration as one JSON document.

-- One row per entry of the document. A webhook's URL can have secrets anywhere, and so can a command.
CREATE OR REPLACE FUNCTION outbox.config_entries() RETURNS TABLE (section text, name text, entry jsonb, secrets jsonb)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET timezone = 'UTC' AS $$
    SELECT 'relays', name,
           -- A new relay to these brokers must name its routing key, so the entry has the default that an existing one uses.
           CASE WHEN options ->> 'server' IN (SELECT srvname FROM pg_foreign_server, pg_options_to_table(srvoptions)
                                               WHERE option_name = 'protocol' AND option_value ~* 'kafka|redis')
                THEN '{"routing_key": "{event_type}"}' || options ELSE options END
           || CASE WHEN paused THEN jsonb_build_object('paused', coalesce(pause_reason, '')) ELSE '{}' END, '{}'::jsonb
      FROM outbox.relay WHERE outbox.relay_kind(options) <> 'webhooks'
    UNION ALL
    SELECT 'relays', 'default', '{}', '{}'
     WHERE NOT EXISTS (SELECT FROM outbox.dropped_default) AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')
    UNION ALL
    SELECT 'webhooks', name,
           options - 'headers' || CASE WHEN paused_at IS NOT NULL THEN jsonb_build_object('paused', coalesce(pause_reason, ''))
                                       WHEN disabled_at IS NOT NULL THEN '{"paused": "disabled after failures"}' ELSE '{}' END,
           jsonb_build_object('url', url, 'headers', options -> 'headers', 'auth', auth,
                              'secret', coalesce(secret_text, 'whsec_' || encode(secret, 'base64')))
           || CASE WHEN old_secret_until > now()
                   THEN jsonb_build_object('old_secret', 'whsec_' || replace(encode(old_secret, 'base64'), E'\n', ''), 'old_secret_until', old_secret_until)
                   ELSE '{}' END
      FROM outbox.webhook LEFT JOIN outbox.webhook_state USING (webhook_id)
    UNION ALL
    SELECT 'inboxes', name, options || CASE WHEN paused_at IS NOT NULL THEN jsonb_build_object('paused', coalesce(pause_reason, '')) ELSE '{}' END, '{}'
      FROM outbox.inbox
    UNION ALL
    SELECT 'schemas', name, schema, '{}'
      FROM (SELECT DISTINCT ON (name) * FROM outbox.schema_history WHERE source = 'emit' ORDER BY name, version DESC) AS newest
     WHERE schema IS NOT NULL
    UNION ALL
    SELECT 'archive', '', options - 'command', options - 'table' FROM outbox.archive
    UNION ALL
    SELECT 'pulls', * FROM outbox.pull_entries()
$$;
COMMENT ON FUNCTION outbox.config_entries IS 'Internal. Lists the entries of the configuration, each with its secrets apart.';

-- In another database, a role in the document would count as chosen. So an export leaves out a superuser that was not.
CREATE OR REPLACE FUNCTION outbox.config_document(secrets boolean, is_export boolean) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH waiting AS (SELECT CASE kind WHEN 'inbox' THEN 'inboxes' ELSE kind || 's' END, name FROM outbox.roles_needed())
    SELECT '{"relays": {}, "webhooks": {}, "inboxes": {}, "schemas": {}, "archive": null}'
           || coalesce(jsonb_object_agg(section, CASE section WHEN 'archive' THEN entries -> '' ELSE entries END), '{}')
      FROM (SELECT section, jsonb_object_agg(name, CASE WHEN NOT $1 THEN shown
                                                        WHEN is_export AND section = 'pulls' THEN shown || jsonb_strip_nulls(e.secrets)
                                                        ELSE shown || e.secrets END) AS entries
              FROM outbox.config_entries() AS e,
                   LATERAL (SELECT CASE WHEN is_export AND entry ->> 'role' IN (SELECT rolname FROM pg_roles WHERE rolsuper)
                                             AND ((section, name) IN (TABLE waiting) OR coalesce(entry ->> 'handler', entry ->> 'transform')
                                                  NOT IN (SELECT function FROM outbox.trusted_owner))
                                        THEN entry - 'role' ELSE entry END) AS s (shown)
             GROUP BY section) AS sections
$$;
COMMENT ON FUNCTION outbox.config_document IS 'Internal. Joins the entries of the configuration into one document.';

CREATE OR REPLACE FUNCTION outbox.export_config(secrets boolean DEFAULT false) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.config_document(secrets, is_export => true)
$$;
COMMENT ON FUNCTION outbox.export_config IS
    'Returns the relays, webhooks, inboxes, registered schemas, archive setting and the pulls that keep rows, as one document for '
    'outbox.apply_config().';

CREATE OR REPLACE FUNCTION outbox.apply_webhook_secrets(name text, entry jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF entry ? 'old_secret' AND NOT (entry ? 'secret' AND entry ->> 'old_secret_until' IS NOT NULL) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'invalid secret', HINT = '"old_secret" needs "secret" and "old_secret_until".';
    END IF;
    IF entry ? 'secret' THEN
        PERFORM outbox.lock_webhook(name);
        UPDATE outbox.webhook AS w
           SET secret = outbox.webhook_key(entry -> 'secret'), secret_text = entry ->> 'secret', old_secret = outbox.webhook_key(entry -> 'old_secret'),
               old_secret_until = CASE WHEN entry ? 'old_secret' THEN (entry ->> 'old_secret_until')::timestamptz END
         WHERE w.name = $1;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.apply_webhook_secrets IS
    'Internal. Sets the signing secrets that an entry of outbox.apply_config() has.';

-- The public functions create, alter and drop everything here, so an entry gets the same checks as a call. `old` and `new` are
-- null for an entry that is to be created or dropped.
CREATE OR REPLACE FUNCTION outbox.apply_config_entry(section text, name text, old jsonb, new jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    no_options CONSTANT text[] := CASE section WHEN 'webhooks' THEN '{paused, secret, old_secret, old_secret_until}' ELSE '{paused}' END;
    options CONSTANT jsonb := new - no_options;
    -- Every export has the role, so repeating it does not choose it.
    repeated CONSTANT text[] := CASE WHEN (old -> 'role', old -> 'handler', old -> 'transform')
                                          IS NOT DISTINCT FROM (new -> 'role', new -> 'handler', new -> 'transform') THEN '{role}' ELSE '{}' END;
    -- An option that the entry lacks returns to its default.
    changes CONSTANT jsonb := ((SELECT coalesce(jsonb_object_agg(key, NULL), '{}') FROM jsonb_object_keys(old - no_options) AS key)
                               || options) - repeated;
    starts_paused CONSTANT boolean := old IS NULL AND new -> 'paused' NOT IN ('null', 'false', '"false"');
    reason CONSTANT text := nullif(nullif(new -> 'paused', 'true') #>> '{}', '');
    deleted bigint := 0;
BEGIN
    CASE section
    WHEN 'schemas' THEN
        PERFORM outbox.register_schema(name, new);
    WHEN 'archive' THEN
        IF new = '{}' THEN
            RAISE invalid_parameter_value USING MESSAGE = 'the archive has no "table" or "command"',
                  HINT = 'outbox.export_config(secrets => true) includes the command.';
        END IF;
        PERFORM outbox.archive_to(new);
    WHEN 'relays' THEN
        IF name = 'outbox.webhooks' THEN
            RAISE reserved_name USING MESSAGE = 'the name is reserved', HINT = 'Put webhooks into the section "webhooks".';
        ELSIF outbox.relay_kind(old) <> 'broker' AND outbox.relay_kind(jsonb_strip_nulls(new)) = 'broker' THEN
            RAISE invalid_parameter_value
                USING MESSAGE = format('the entry has no "%s", so the relay would publish to a broker instead', outbox.relay_kind(old)),
                      HINT = format('An entry lists all options. To remove the %s, use outbox.alter_relay().', outbox.relay_kind(old));
        END IF;
        -- As outbox.force_drop_relay() does, whose log line would also appear in a dry run.
        PERFORM outbox.retry_relay_events(name) WHERE new IS NULL;
        DELETE FROM outbox.parked AS p USING outbox.relay AS r WHERE p.relay_id = r.relay_id AND r.name = $2 AND new IS NULL;
        GET DIAGNOSTICS deleted = ROW_COUNT;
        PERFORM outbox.drop_relay(name) WHERE new IS NULL;
        PERFORM outbox.create_relay(name, options) WHERE old IS NULL;
        PERFORM outbox.alter_relay(name, changes) WHERE options <> old - no_options;
        PERFORM outbox.pause_relay(name, reason) WHERE starts_paused;
    WHEN 'inboxes' THEN
        DELETE FROM outbox.inbox_parked AS p USING outbox.inbox AS i WHERE p.inbox_id = i.inbox_id AND i.name = $2 AND new IS NULL;
        GET DIAGNOSTICS deleted = ROW_COUNT;
        PERFORM outbox.drop_inbox(name) WHERE new IS NULL;
        PERFORM outbox.create_inbox(name, options) WHERE old IS NULL;
        PERFORM outbox.alter_inbox(name, changes) WHERE options <> old - no_options;
        PERFORM outbox.pause_destination('inbox', name, reason) WHERE starts_paused;
    WHEN 'pulls' THEN
        IF old ->> 'password' IS NOT NULL AND NOT new ? 'password' THEN
            RAISE invalid_parameter_value USING MESSAGE = 'the stored "password" would be sent to another host',
                  HINT = 'Give "password" in the entry, or remove it with null.';
        ELSIF old ->> 'credentials_command' IS NOT NULL AND NOT new ? 'credentials_command' THEN
            RAISE invalid_parameter_value USING MESSAGE = 'the password of the stored "credentials_command" would be sent to another host',
                  HINT = 'Give "credentials_command" in the entry, or remove it with null.';
        END IF;
        PERFORM outbox.apply_pull_entry(name, new, starts_paused, reason);
    WHEN 'webhooks' THEN
        IF new IS NOT NULL AND new ->> 'url' IS NULL THEN
            RAISE invalid_parameter_value USING MESSAGE = 'the webhook has no "url"', HINT = 'outbox.export_config(secrets => true) includes it.';
        END IF;
        PERFORM outbox.drop_webhook(name) WHERE new IS NULL;
        PERFORM outbox.create_webhook(name, options ->> 'url', options - 'url') WHERE old IS NULL;
        -- A URL among the changes also retries the backlog, and enables a disabled webhook.
        PERFORM outbox.alter_webhook(name, CASE WHEN new -> 'url' = old -> 'url' THEN changes - 'url' ELSE changes END)
          WHERE options <> old - no_options;
        PERFORM outbox.apply_webhook_secrets(name, new);
        -- On a Citus coordinator, outbox.pause_destination() would warn of workers that do not have the new webhook yet.
        UPDATE outbox.webhook AS w SET paused_at = clock_timestamp(), pause_reason = reason WHERE w.name = $2 AND starts_paused;
    END CASE;
    IF deleted > 0 THEN -- the functions that drop a destination warn of its other events
        RAISE WARNING 'dropping %."%" discards % parked or dead events', section, name, deleted;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.apply_config_entry IS 'Internal. Creates, alters or drops one entry for outbox.apply_config().';

-- What the document asks for, beside what exists, in the order in which to apply it. Pulls start last, so that no
-- destination misses an event.
CREATE OR REPLACE FUNCTION outbox.config_differences(config jsonb, prune boolean) RETURNS TABLE (section text, name text, old jsonb, new jsonb)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH given AS (
        SELECT s.key AS section, CASE s.key WHEN 'pulls' THEN outbox.normalize_pull_entry(e.key, e.value) ELSE e.value END AS entry,
               coalesce(CASE s.key WHEN 'pulls' THEN substring(e.key FROM '^public[.]([^.]+)$') END, e.key) AS name
          FROM jsonb_each(jsonb_strip_nulls(jsonb_build_object('archive', jsonb_build_object('', config -> 'archive'))) || config - 'archive') AS s,
               jsonb_each(s.value) AS e
    )
    SELECT section, name, old, new
      FROM given FULL JOIN outbox.config_entries() AS present USING (section, name),
           -- If the entry lacks one of these, neither side has it. The call then keeps it, or refuses a change that it does not suit.
           array_remove(ARRAY[CASE WHEN section <> 'schemas' AND coalesce(given.entry ->> 'role', '') = ''
                                        AND coalesce(given.entry ->> 'handler', given.entry ->> 'transform') IS NOT NULL THEN 'role' END,
                              CASE WHEN section = 'webhooks' AND NOT given.entry ? 'headers' THEN 'headers' END,
                              CASE WHEN section = 'webhooks' AND NOT given.entry ? 'auth' THEN 'auth' END], NULL) AS kept,
           -- With adopt()'s default spelled out, a missing grant is an error instead of a warning.
           LATERAL (SELECT CASE section WHEN 'pulls' THEN '{"keep_for": 172800}' || given.entry ELSE given.entry - kept END,
                           present.secrets - kept) AS r (wanted, stored),
           -- Secrets that the entry lacks are kept. An old secret belongs to its successor, and a password to its host.
           -- A password and a command replace each other, because a command that was kept would override the new password.
           LATERAL (SELECT present.entry - kept || stored,
                           CASE WHEN present.entry IS NULL THEN wanted
                                WHEN section = 'archive' AND wanted <> '{}' THEN wanted
                                WHEN section IN ('relays', 'inboxes') THEN wanted - 'start'
                                WHEN section = 'pulls' AND coalesce(wanted ->> 'password', wanted ->> 'credentials_command') IS NOT NULL
                                THEN stored || '{"password": null, "credentials_command": null}' || wanted
                                WHEN section = 'pulls'
                                     AND EXISTS (SELECT FROM unnest('{host, hostaddr, port}'::text[]) AS key
                                                  WHERE wanted -> 'connection' ->> key IS DISTINCT FROM present.entry -> 'connection' ->> key)
                                THEN stored - '{password, credentials_command}'::text[] || wanted
                                WHEN wanted -> 'secret' <> stored -> 'secret' THEN stored - '{old_secret, old_secret_until}'::text[] || wanted
                                ELSE stored || wanted END) AS e (old, new)
     WHERE (given.entry IS NOT NULL OR prune AND config ? section)
       AND CASE section WHEN 'schemas' THEN old IS DISTINCT FROM new ELSE old - 'paused' IS DISTINCT FROM new - 'paused' END
     ORDER BY new IS NULL, array_position('{schemas, relays, webhooks, inboxes, archive, pulls}', section), name
$$;
COMMENT ON FUNCTION outbox.config_differences IS 'Internal. Lists the entries that outbox.apply_config() has to look at.';

-- The relay `default` always exists, so its entry decides whether it is paused only while nobody has decided that yet.
-- Returns the action, if any.
CREATE OR REPLACE FUNCTION outbox.apply_config_to_default(paused jsonb) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    relay CONSTANT outbox.relay := (SELECT r FROM outbox.relay AS r WHERE name = 'default');
    is_guarded CONSTANT boolean := outbox.is_paused_by_guard('default');
    is_untouched CONSTANT boolean := CASE WHEN relay.relay_id IS NULL THEN NOT EXISTS (SELECT FROM outbox.dropped_default)
                                          ELSE relay.options = '{}' AND relay.paused_at IS NULL AND relay.resumed_at IS NULL
                                               AND NOT EXISTS (SELECT FROM outbox.progress WHERE relay_id = relay.relay_id) END;
BEGIN
    UPDATE outbox.installation SET restored = false WHERE restored;
    IF paused NOT IN ('null', 'false', '"false"') AND (is_guarded OR is_untouched) THEN
        PERFORM outbox.pause_relay('default', nullif(nullif(paused, 'true') #>> '{}', ''));
        RETURN 'paused';
    ELSIF is_guarded THEN
        PERFORM outbox.resume_relay('default');
        RETURN 'resumed';
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox.apply_config_to_default IS
    'Internal. Pauses or resumes a new relay "default" for outbox.apply_config().';

CREATE OR REPLACE FUNCTION outbox.apply_config(config jsonb, dry_run boolean DEFAULT false, prune boolean DEFAULT false)
    RETURNS TABLE (section text, name text, action text, changed text[])
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
    max_entries CONSTANT integer := 20000;
    before jsonb;
    item record;
    current_entry text;
    wrong text;
    error_detail text;
    error_hint text;
    is_rolling_back boolean := false;
BEGIN
    IF jsonb_typeof(config) IS DISTINCT FROM 'object' OR dry_run IS NULL OR prune IS NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.apply_config() needs a JSON object, and no null argument',
              HINT = 'outbox.export_config() shows the format.';
    END IF;
    wrong := (SELECT min(key) FROM jsonb_each(config)
               WHERE key <> ALL ('{relays, webhooks, inboxes, pulls, schemas, archive}')
                  OR jsonb_typeof(value) <> 'object' AND (key, value) <> ('archive', 'null'));
    wrong := coalesce(wrong, (SELECT min(s.key || '"."' || e.key) FROM jsonb_each(config - 'archive') AS s, jsonb_each(s.value) AS e
                               WHERE wrong IS NULL AND jsonb_typeof(e.value) <> 'object'));
    IF wrong IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = format('"%s" is invalid in the configuration', left(wrong, 200)),
              HINT = '"relays", "webhooks", "inboxes", "pulls" and "schemas" map names to objects. "archive" is an object or null.';
    END IF;
    IF (SELECT count(*) FROM jsonb_each(config - 'archive'), jsonb_object_keys(value)) > max_entries THEN
        RAISE program_limit_exceeded USING MESSAGE = format('the configuration has more than %s entries', max_entries), HINT = 'Apply it in parts.';
    END IF;
    LOCK outbox.installation IN SHARE UPDATE EXCLUSIVE MODE; -- one call at a time
    before := '{"pulls": {}}' || outbox.config_document(secrets => true, is_export => false);

    -- A dry run makes the same changes, and rolls them back.
    BEGIN
        IF config -> 'relays' ? 'default' THEN
            RETURN QUERY
            SELECT 'relays', 'default', done, NULL::text[] FROM outbox.apply_config_to_default(config #> '{relays, default, paused}') AS done
             WHERE done IS NOT NULL;
        END IF;
        -- Creating a destination gives advice on the relay `default`, so that relay must already be as the document wants it.
        FOR item IN SELECT * FROM outbox.config_differences(config, prune) WITH ORDINALITY
                     ORDER BY section <> 'schemas' OR new IS NULL, (section, name) <> ('relays', 'default'), ordinality LOOP
            current_entry := concat(item.section, '."' || nullif(left(item.name, 100), '') || '"');
            PERFORM outbox.apply_config_entry(item.section, item.name, item.old, item.new);
        END LOOP;
        current_entry := NULL;
        -- The result compares stored forms, because different spellings can mean the same.
        RETURN QUERY
        SELECT section, nullif(name, ''), CASE WHEN was IS NULL THEN 'created' WHEN now IS NULL THEN 'dropped' ELSE 'altered' END, keys
          FROM outbox.config_differences(before, true) AS undo (section, name, now, was),
               LATERAL (SELECT array_agg(key ORDER BY key) FROM jsonb_object_keys(was || now) AS key
                         WHERE was -> key IS DISTINCT FROM now -> key AND (key <> 'paused' OR section = 'schemas')) AS k (keys);
        IF dry_run THEN
            is_rolling_back := true;
            RAISE transaction_rollback;
        END IF;
    EXCEPTION WHEN OTHERS THEN
        IF is_rolling_back THEN
            RETURN;
        ELSIF current_entry IS NULL THEN
            RAISE;
        END IF;
        GET STACKED DIAGNOSTICS error_detail = PG_EXCEPTION_DETAIL, error_hint = PG_EXCEPTION_HINT;
        RAISE '%: %', current_entry, SQLERRM
              USING ERRCODE = SQLSTATE, DETAIL = concat_ws(' ', nullif(error_detail, ''), 'Nothing was changed.'),
                    HINT = coalesce(nullif(error_hint, ''), 'Correct the entry, and apply the configuration again.');
    END;
END
$$;
COMMENT ON FUNCTION outbox.apply_config IS
    'Makes the configuration match a document of outbox.export_config(), and returns the changes. It drops entries only with '
    'prune.';
