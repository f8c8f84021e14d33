-- A transform that turns the events of demo/plane.sql into the requests of Plane's webhooks. The owner of the tables runs
-- this file. README.md lists what differs from Plane's own sender.

-- The transform needs two more facts from the rules: whether the description has changed, and which API has made the change.
-- outbox_app.py sets plane.api.
SELECT count(outbox.alter_rule(target, keys || '{"enrich": {"api": "nullif(current_setting(''plane.api'', true), '''')"}}')) AS altered
  FROM (VALUES ('issues'::regclass, '{"excluded_changes": true}'::jsonb), ('modules', '{}')) AS rules (target, keys);

-- Python's json.dumps(), because some receivers parse the body and serialize it again before they verify it.
CREATE OR REPLACE FUNCTION plane_json(value jsonb) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT outbox.ascii_json(coalesce(value, 'null'))
$$;

-- The same for an object that must fit into `room` bytes. Long values become null until it does, and HTML is the last to go.
CREATE OR REPLACE FUNCTION plane_json_within(object jsonb, room bigint) RETURNS text
    LANGUAGE plpgsql IMMUTABLE SET search_path = public, pg_temp AS $$
DECLARE
    whole CONSTANT text := plane_json(object);
BEGIN
    IF octet_length(whole) <= room THEN
        RETURN whole;
    END IF;
    RETURN plane_json(object || (
        SELECT jsonb_object_agg(key, NULL::jsonb)
          FROM (SELECT key, sum(size) OVER (ORDER BY size > 1000, key NOT LIKE '%html', size, key) AS used
                  FROM (SELECT key, octet_length(key) + 6 + octet_length(plane_json(value)) FROM jsonb_each(object)) AS s (key, size)) AS f
         WHERE used > room));
END
$$;

-- Django REST framework names a foreign key without "_id".
CREATE OR REPLACE FUNCTION plane_key(name text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT regexp_replace(name, '(?<!^external|^sequence)_id$', '')
$$;

-- Plane's activity.field is the key in the request, and its two APIs differ. Any other change has the web app's names.
CREATE OR REPLACE FUNCTION plane_field(kind text, name text, api text) RETURNS text
    LANGUAGE sql IMMUTABLE SET search_path = public, pg_temp AS $$
    SELECT CASE WHEN name = 'type_id' THEN name
                WHEN api = 'v1' THEN regexp_replace(plane_key(name), '_ids$', 's')
                WHEN (kind, name) IN (('issue', 'state_id'), ('issue', 'parent_id'), ('module', 'lead_id')) THEN name
                ELSE plane_key(name) END
$$;

-- A column's value as Django REST framework shows it.
CREATE OR REPLACE FUNCTION plane_value(name text, value jsonb) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN name ~ '_(at|date)$' AND value #>> '{}' LIKE '%T%'
                THEN to_jsonb(replace(to_char((value #>> '{}')::timestamptz AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), '.000000', ''))
                WHEN name = 'sort_order' AND value::text ~ '^-?\d+$' THEN (value::text || '.0')::jsonb
                WHEN name = 'description_binary' AND value <> 'null'
                THEN to_jsonb(replace(encode((value #>> '{}')::bytea, 'base64'), E'\n', ''))
                ELSE value END
$$;

CREATE OR REPLACE FUNCTION plane_asset_url(asset_id text, fallback text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce('/api/assets/v2/static/' || asset_id || '/', nullif(fallback, ''))
$$;

CREATE OR REPLACE FUNCTION plane_user(user_id uuid) RETURNS jsonb LANGUAGE sql STABLE SET search_path = public, pg_temp AS $$
    SELECT jsonb_build_object('id', id, 'first_name', first_name, 'last_name', last_name, 'email', email, 'avatar', avatar,
                              'avatar_url', plane_asset_url(avatar_asset_id::text, avatar), 'display_name', display_name)
      FROM users WHERE id = user_id
$$;

-- The entity as Plane's API shows it. The columns that the rules exclude, and the related rows, are read now.
CREATE OR REPLACE FUNCTION plane_data(kind text, captured jsonb) RETURNS jsonb LANGUAGE plpgsql STABLE SET search_path = public, pg_temp AS $$
DECLARE
    row_id CONSTANT uuid := captured ->> 'id';
    current_row CONSTANT jsonb := CASE kind WHEN 'issue' THEN (SELECT to_jsonb(t) FROM issues AS t WHERE id = row_id)
                                            WHEN 'project' THEN (SELECT to_jsonb(t) FROM projects AS t WHERE id = row_id)
                                            WHEN 'cycle' THEN (SELECT to_jsonb(t) FROM cycles AS t WHERE id = row_id)
                                            WHEN 'module' THEN (SELECT to_jsonb(t) FROM modules AS t WHERE id = row_id)
                                            WHEN 'issue_comment' THEN (SELECT to_jsonb(t) FROM issue_comments AS t WHERE id = row_id) END;
    -- Plane sets a comment's description_id just after the INSERT.
    data CONSTANT jsonb := (SELECT jsonb_object_agg(plane_key(key), plane_value(key, value))
                              FROM jsonb_each(coalesce(current_row, '{}') || (captured - 'description_id' - 'api')));
BEGIN
    RETURN CASE kind
        WHEN 'issue' THEN data - 'assignee_ids' - 'label_ids' || jsonb_build_object(
            'description', data -> 'description_json',
            'state', (SELECT jsonb_build_object('id', id, 'name', name, 'color', color, 'group', "group")
                        FROM states WHERE id = (data ->> 'state')::uuid),
            'labels', ARRAY(SELECT jsonb_build_object('id', id, 'name', name, 'color', color) FROM labels
                             WHERE id IN (SELECT jsonb_array_elements_text(data -> 'label_ids')::uuid) ORDER BY id),
            'assignees', ARRAY(SELECT plane_user(id::uuid) FROM jsonb_array_elements_text(data -> 'assignee_ids') AS id))
        WHEN 'issue_comment' THEN data - 'comment_stripped' - 'comment_json'
        WHEN 'module' THEN data - 'member_ids' || jsonb_build_object('members', data -> 'member_ids')
        WHEN 'project' THEN data || jsonb_build_object('cover_image_url', plane_asset_url(data ->> 'cover_image_asset', data ->> 'cover_image'))
        ELSE data END;
END
$$;

-- The [field, new value, old value] of each request for an update, or null if it makes none. A save that changes nothing for
-- the user must make none: a receiver that saves what it is sent would otherwise trigger itself forever.
CREATE OR REPLACE FUNCTION plane_changes(kind text, payload jsonb, data jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE SET search_path = public, pg_temp AS $$
DECLARE
    previous CONSTANT jsonb := (payload -> 'previous_attributes') - '{created_at, created_by_id, updated_at, updated_by_id}'::text[];
    -- Plane derives these columns from others, and reports no change of them. Every save of a completed issue sets completed_at.
    derived CONSTANT text[] := '{completed_at, edited_at, comment_stripped, description_id}';
BEGIN
    -- The event does not say what has changed: it is oversized, or comes from outbox.reconcile() or an earlier rule.
    IF previous = '{}' AND NOT payload ? 'excluded_changes' THEN
        RETURN '[[null, null, null]]';
    END IF;
    RETURN (SELECT jsonb_agg(jsonb_build_array(field, new_value, old_value) ORDER BY field)
              FROM (SELECT plane_field(kind, key, payload #>> '{data,api}'), plane_value(key, payload -> 'data' -> key), plane_value(key, value)
                      FROM jsonb_each(previous - derived)
                    UNION ALL
                    SELECT 'description_html', data -> 'description_html', NULL
                     WHERE payload -> 'excluded_changes' ? 'description_html') AS changes (field, new_value, old_value));
END
$$;

-- One body per changed field. The destination is plane/WEBHOOK_ID/KIND (webhooks.sql). Other events, such as those of a
-- backfill or a ping, are skipped.
CREATE OR REPLACE FUNCTION plane_webhook_bodies(event jsonb, destination text) RETURNS SETOF text
    LANGUAGE plpgsql STABLE SET search_path = public, pg_temp AS $$
DECLARE
    kind CONSTANT text := split_part(destination, '/', 3);
    action CONSTANT text := substring(event ->> 'event_type' FROM '\.(created|updated|deleted)$');
    -- An event above the rule's max_event_size names no changed field, and may lack even its key.
    captured CONSTANT jsonb := jsonb_build_object('id', event -> 'entity_id') || (event #> '{payload,data}');
    -- Code can name any text as the initiator.
    user_id CONSTANT uuid := substring(event ->> 'initiator_id' FROM '(?i)^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$');
    changes jsonb;
    room bigint;
    data jsonb;
    head text;
    tail text;
BEGIN
    IF action IS NULL THEN
        RETURN;
    END IF;
    data := CASE action WHEN 'deleted' THEN jsonb_build_object('id', event -> 'entity_id') ELSE plane_data(kind, captured) END;
    changes := CASE action WHEN 'updated' THEN plane_changes(kind, event -> 'payload', data) ELSE '[[null, null, null]]' END;
    IF changes IS NULL THEN
        RETURN;
    END IF;
    tail := format('"actor": %s, "old_identifier": null, "new_identifier": null}}', plane_json(plane_user(user_id)));
    -- The bodies of one event may have 16 MB together. Each repeats the entity, in which a description occurs several times.
    room := 16000000 / jsonb_array_length(changes) - octet_length(tail);
    head := format('{"event": "%s", "action": "%s", "webhook_id": "%s", "workspace_id": %s, "data": %s, "activity": {',
                   kind, action, split_part(destination, '/', 2), event -> 'workspace_id', plane_json_within(data, room - 10000));
    RETURN QUERY
    SELECT format('%s"field": %s, %s, %s', head, change -> 0, substr(left(pair, -1), 2), tail)
      FROM jsonb_array_elements(changes) AS change,
           plane_json_within(jsonb_build_object('new_value', change -> 1, 'old_value', change -> 2), room - octet_length(head)) AS pair;
END
$$;
