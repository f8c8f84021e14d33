
CREATE FUNCTION outbox.decode_message(body bytea, properties jsonb, id_path text[], key_path text[])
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
BEGIN
    IF (properties -> 'size')::bigint > length(body) THEN
        RAISE 'message of % bytes exceeds outbox_relay.max_message_size', properties -> 'size';
    END IF;
    item := convert_from(body, 'UTF8')::jsonb;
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
        IF NOT is_payload AND jsonb_typeof(item) = 'object' AND item ?& envelope_fields THEN
            event := item;
            IF headers ? 'outbox-batch' THEN
                key_hash := item ->> 'key_hash';
                depth := item #>> '{headers, outbox-depth}';
                message_id := item #>> '{headers, outbox-message-id}';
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
                'event_id', coalesce(item #>> id_path, properties ->> 'message_id', item ->> 'event_id'),
                'event_type', coalesce(properties ->> 'type', item ->> 'event_type', properties ->> 'routing_key'),
                'entity_type', headers -> 'entity-type', 'entity_id', coalesce(headers ->> 'entity-id', ordering_key), 'payload', item,
                'workspace_id', headers -> 'workspace-id', 'project_id', headers -> 'project-id', 'initiator_id', headers -> 'initiator-id',
                'initiator_type', headers -> 'initiator-type', 'schema_version', headers -> 'schema-version', 'transaction_id', NULL,
                'created_at', CASE WHEN properties -> 'timestamp' < '1e11' THEN to_timestamp((properties -> 'timestamp')::float8) END);
        END IF;

        IF coalesce(event ->> 'event_id', '') = '' THEN
            RAISE 'message has no ID: set its message_id property, or the inbox option "id_path"';
        END IF;
        message_id := concat_ws(' ', id_scope, coalesce(message_id, event ->> 'event_id'));
        IF octet_length(message_id) > 1000 THEN
            RAISE 'message ID is longer than 1000 bytes';
        END IF;
        key_hash := CASE WHEN ordering_key IS NULL THEN key_hash END;
        ordering_key := coalesce(ordering_key, event ->> 'entity_id');
        -- An event that cannot be written as text must fail here, not in the caller.
        IF octet_length(event::text) > 100 * length(body)::bigint + 1000000 THEN
            RAISE 'message has numbers with too many digits';
        END IF;
        RETURN NEXT;
    END LOOP;
EXCEPTION WHEN OTHERS THEN
    event := NULL;
    error := left(SQLERRM, 500);
    RETURN NEXT;
END
$$;
COMMENT ON FUNCTION outbox.decode_message IS
    'Converts a received message to envelopes. If the last row has an error, the whole message is a dead letter.';
REVOKE ALL ON FUNCTION outbox.decode_message FROM PUBLIC;
