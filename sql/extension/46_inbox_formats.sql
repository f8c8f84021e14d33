
-- The message formats that an inbox understands.

CREATE OR REPLACE FUNCTION outbox.inflate(compressed bytea, max_size bigint) RETURNS bytea
    LANGUAGE c IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_inflate';
COMMENT ON FUNCTION outbox.inflate IS
    'Internal. Decompresses gzip or zlib data. Raises program_limit_exceeded above max_size bytes.';

-- Compression is recognized by its first bytes, with which no JSON begins, because producers label it in many ways.
CREATE OR REPLACE FUNCTION outbox.message_text(body bytea, properties jsonb, max_size bigint) RETURNS text
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    max_values CONSTANT integer := 300000;
    label text := concat_ws(' ', properties ->> 'content_encoding', properties ->> 'content_type');
BEGIN
    IF substr(body, 1, 2) IN ('\x1f8b', '\x7801', '\x785e', '\x789c', '\x78da') THEN
        body := outbox.inflate(body, max_size);
        -- Parsing takes about 150 bytes per value, and a million values compress to a few kilobytes.
        IF length(body) > max_values THEN
            IF length(encode(body, 'escape')) - length(replace(encode(body, 'escape'), ',', '')) > max_values THEN
                RAISE 'decompressed message has more than % values', max_values;
            END IF;
        END IF;
    END IF;
    IF substr(body, 1, 3) = '\xefbbbf' THEN -- a byte order mark
        RETURN convert_from(substr(body, 4), 'UTF8');
    END IF;
    IF label !~* 'iso-?8859-1\M|latin-?1|(windows-|cp)1252' THEN
        RETURN convert_from(body, 'UTF8');
    END IF;
    BEGIN -- Some clients send this label by default, also with UTF-8.
        RETURN convert_from(body, 'UTF8');
    EXCEPTION WHEN character_not_in_repertoire THEN
        RETURN convert_from(convert(body, CASE WHEN label ~ '1252' THEN 'WIN1252' ELSE 'LATIN1' END, 'UTF8'), 'UTF8');
    END;
END
$$;
COMMENT ON FUNCTION outbox.message_text IS 'Internal. Returns the body of a received message as text, decompressed if necessary.';

-- The worker adds the inbox's options id_header and include_headers to `properties`.
CREATE OR REPLACE FUNCTION outbox.decode_message(body bytea, properties jsonb, id_path text[], key_path text[])
    RETURNS TABLE (message_id text, event jsonb, ordering_key text, key_hash bigint, depth integer, error text)
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    envelope_fields CONSTANT text[] := '{event_id, event_type, payload}';
    headers jsonb := properties -> 'headers';
    items jsonb;
    item jsonb;
    is_payload boolean;
    is_batch boolean;
    id_scope text;
    max_size bigint := pg_size_bytes(current_setting('outbox_relay.max_message_size'));
    body_text text;
    room bigint; -- for the text of all events
    given_id text;
    event_headers jsonb;
    header_id text;
BEGIN
    IF properties ->> 'id_header' <> '' THEN
        header_id := (SELECT nullif(value, '') FROM jsonb_each_text(headers) WHERE lower(key) = lower(properties ->> 'id_header')
                       ORDER BY key <> (properties ->> 'id_header') LIMIT 1);
    END IF;
    IF (properties -> 'size')::bigint > length(body) THEN
        RAISE 'message of % bytes exceeds outbox_relay.max_message_size', properties -> 'size';
    END IF;
    body_text := outbox.message_text(body, properties, max_size);
    -- jsonb prints 1e131071 with all its digits, so the exponents are added up before anything is printed.
    IF body_text ~ '(^|[,:[])\s*-?[0-9.]+[eE][+-]?[0-9]{2,}\s*($|[]},])' THEN
        IF (SELECT sum(exponent[1]::numeric)
              FROM regexp_matches(regexp_replace(body_text, '"(?:[^"\\]|\\.)*"', '', 'g'), '[eE][+-]?([0-9]+)', 'g') AS exponent)
           > 1000000 + least(100 * octet_length(body_text)::bigint, max_size) THEN
            RAISE 'message has numbers with too many digits';
        END IF;
    END IF;
    room := 4 * max_size + 1000000;
    item := body_text::jsonb;
    IF headers ?| '{cloudEvents_specversion, cloudEvents:specversion, ce-specversion}' THEN
        item := (SELECT jsonb_object_agg(attribute, value)
                   FROM jsonb_each(headers), substring(key FROM '^(?:cloudEvents[_:]|ce-)(.+)') AS attribute
                  WHERE attribute IS NOT NULL) || jsonb_build_object('data', item);
    END IF;
    -- A relay's body "payload" may itself look like an event.
    is_payload := headers ? 'outbox-id' AND headers ->> 'outbox-id' IS DISTINCT FROM coalesce(item ->> 'sequence', item ->> 'id');
    is_batch := NOT is_payload AND jsonb_typeof(item -> 0) = 'object' AND (item -> 0 ?& envelope_fields OR item -> 0 ? 'specversion');
    items := CASE WHEN is_batch THEN item ELSE jsonb_build_array(item) END;

    FOR place IN 0 .. jsonb_array_length(items) - 1 LOOP
        item := items -> place;
        id_scope := NULL;
        key_hash := headers ->> 'outbox-key-hash';
        depth := headers ->> 'outbox-depth';
        message_id := headers ->> 'outbox-message-id';
        ordering_key := item #>> key_path;
        -- An ID that the options name beats that of any format. The events of a batch share the header.
        given_id := coalesce(nullif(item #>> id_path, ''), header_id || CASE WHEN is_batch THEN '/' || place ELSE '' END);
        event_headers := headers;
        IF NOT is_payload AND jsonb_typeof(item) = 'object' AND item ?& envelope_fields THEN
            event := item;
            IF headers ? 'outbox-batch' THEN
                key_hash := item ->> 'key_hash';
                depth := item #>> '{headers, outbox-depth}';
                message_id := item #>> '{headers, outbox-message-id}';
                event_headers := coalesce(nullif(item -> 'headers', 'null'), '{}');
                event := item - '{key_hash, headers}'::text[];
            END IF;
        ELSIF NOT is_payload AND item -> 'specversion' IS NOT NULL THEN
            event := jsonb_build_object(
                'version', '1.0', 'id', item -> 'sequence', 'event_id', item ->> 'id', 'event_type', item -> 'type',
                'entity_type', item -> 'entitytype', 'entity_id', item -> 'subject', 'payload', coalesce(item -> 'data', item -> 'data_base64'),
                'workspace_id', item -> 'workspaceid', 'project_id', item -> 'projectid', 'initiator_id', item -> 'initiatorid',
                'initiator_type', item -> 'initiatortype', 'schema_version', item -> 'schemaversion',
                'transaction_id', item -> 'transactionid', 'created_at', item -> 'time', 'source', item -> 'source');
            ordering_key := coalesce(ordering_key, item ->> 'partitionkey');
            -- A CloudEvents id is unique only within its source. Ours are unique in every format.
            id_scope := CASE WHEN NOT item ? 'outboxepoch' THEN item ->> 'source' END;
        ELSIF is_batch THEN
            RAISE 'element % of the batch is not an event', place;
        ELSE
            event := jsonb_build_object(
                'version', '1.0', 'id', headers -> 'outbox-id',
                'event_id', coalesce(given_id, properties ->> 'message_id', item ->> 'event_id',
                                     (SELECT value FROM jsonb_each_text(headers) WHERE key ~* '^(x[-_])?(message|event)[-_]?id$' ORDER BY key LIMIT 1)),
                'event_type', coalesce(properties ->> 'type', item ->> 'event_type', properties ->> 'routing_key'),
                'entity_type', headers -> 'entity-type', 'entity_id', coalesce(headers ->> 'entity-id', ordering_key), 'payload', item,
                'workspace_id', headers -> 'workspace-id', 'project_id', headers -> 'project-id', 'initiator_id', headers -> 'initiator-id',
                'initiator_type', headers -> 'initiator-type', 'schema_version', headers -> 'schema-version', 'transaction_id', NULL,
                'created_at', CASE WHEN properties -> 'timestamp' < '1e11' THEN to_timestamp((properties -> 'timestamp')::float8) END);
        END IF;

        IF coalesce(event ->> 'event_id', '') = '' THEN
            event := event || jsonb_build_object('event_id', given_id);
        END IF;
        IF event ->> 'event_id' IS NULL THEN
            RAISE 'message has no ID: set its message_id property, or the inbox option "id_path" or "id_header"';
        END IF;
        IF (properties -> 'include_headers')::boolean THEN
            event := event || jsonb_build_object('headers', event_headers);
        END IF;
        message_id := concat_ws(' ', id_scope, coalesce(message_id, given_id, event ->> 'event_id'));
        IF octet_length(message_id) > 1000 THEN
            RAISE 'message ID is longer than 1000 bytes';
        END IF;
        key_hash := CASE WHEN ordering_key IS NULL THEN key_hash END;
        ordering_key := coalesce(ordering_key, event ->> 'entity_id');
        -- An event that cannot be written as text must fail here, not in the caller.
        room := room - octet_length(event::text);
        IF room < 0 THEN
            RAISE 'events of the message exceed four times outbox_relay.max_message_size';
        END IF;
        RETURN NEXT;
    END LOOP;
EXCEPTION WHEN OTHERS THEN
    event := NULL;
    error := concat(left(SQLERRM, 500),
                    CASE WHEN item IS NULL THEN ' (encoded as ' || coalesce(headers ->> 'compression', properties ->> 'content_encoding') || ')' END);
    RETURN NEXT;
END
$$;
COMMENT ON FUNCTION outbox.decode_message IS
    'Internal. Converts a received message to envelopes. If the last row has an error, the whole message is a dead letter.';
