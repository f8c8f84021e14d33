-- Events: the table that the second server pulls, and outbox.emit().

-- A UUID of version 7: 48 bits of milliseconds, the version, and random bits. The puller keeps an index of event IDs, in
-- which each wholly random one would dirty another page.
CREATE OR REPLACE FUNCTION outbox.new_event_id() RETURNS uuid LANGUAGE sql
RETURN encode(overlay(uuid_send(gen_random_uuid())
                      PLACING int8send(((date_part('epoch', clock_timestamp()) * 1000)::bigint << 16) | x'7000'::bigint)
                      FROM 1), 'hex')::uuid;

IF NOT is_update THEN
    -- An AFTER trigger takes its id while the transaction holds the row's lock, so the ids of one row ascend in commit order.
    -- That needs CACHE 1. outbox.adopt() recognizes the table by its name.
    --
    -- The table is a queue that is usually almost empty. Vacuum therefore starts after a fixed number of deleted rows, and
    -- does not shrink the file, which would lock out the writers.
    CREATE TABLE outbox.sql_edition_event (
        id             bigint GENERATED ALWAYS AS IDENTITY (CACHE 1) PRIMARY KEY,
        event_id       uuid NOT NULL DEFAULT outbox.new_event_id(),
        event_type     text NOT NULL,
        entity_type    text,
        entity_id      text,
        ordering_key   text,
        payload        json NOT NULL,
        workspace_id   text,
        project_id     text,
        initiator_id   text,
        initiator_type text NOT NULL,
        schema_version text,
        headers        jsonb,
        created_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
        has_given_id   boolean      -- the caller of outbox.emit() chose the event_id, and may repeat it
    ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
            vacuum_index_cleanup = on, vacuum_truncate = off, toast.vacuum_truncate = off);
    CREATE UNIQUE INDEX ON outbox.sql_edition_event (event_id) WHERE has_given_id;

    CREATE VIEW outbox.event AS SELECT * FROM outbox.sql_edition_event;
    COMMENT ON VIEW outbox.event IS 'The events that have not been pulled yet, under the name that tests use with the extension.';
END IF;

-- Only the user knows whether a puller is down or was never wanted, so nothing here deletes an event.
CREATE OR REPLACE FUNCTION outbox.warn_of_backlog() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT created_at FROM outbox.sql_edition_event ORDER BY id LIMIT 1) < now() - interval '1 day' THEN
        RAISE WARNING 'events have waited in outbox.sql_edition_event for more than a day' USING
            HINT = 'Check outbox.pull_stats() on the second server. If nobody needs the events, truncate the table.';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION outbox.is_backlog_check_due() RETURNS boolean LANGUAGE sql
RETURN currval('outbox.sql_edition_event_id_seq') % 10000 = 0;

-- RAISE as an expression. It never returns.
CREATE OR REPLACE FUNCTION outbox.fail(condition text, problem text, advice text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RAISE USING ERRCODE = condition, MESSAGE = problem, HINT = advice;
END $$;

CREATE OR REPLACE FUNCTION outbox.check_event_type(event_type text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF octet_length(event_type) NOT BETWEEN 1 AND 255 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'event_type must have 1 to 255 bytes',
            HINT = 'Use a shorter event type: it is the default routing key.';
    END IF;
END $$;

-- The headers that the extension or a broker adds to a message, as in src/log/header_names.hpp.
CREATE OR REPLACE FUNCTION outbox.is_reserved_header(name text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN name ~ '^(outbox-|cloudEvents|x-first-death-|x-last-death-|x-shovelled)'
    OR name IN ('created-at', 'entity-type', 'entity-id', 'workspace-id', 'project-id', 'initiator-id', 'initiator-type',
                'schema-version', 'x-death', 'x-delivery-count', 'x-acquired-count', 'x-stream-offset', 'x-received-from');

-- A header's number travels as a 64-bit integer or as a double.
CREATE OR REPLACE FUNCTION outbox.arrives_unchanged(number numeric) RETURNS boolean LANGUAGE sql SET extra_float_digits = 1
RETURN (scale(number) = 0 AND number BETWEEN -9223372036854775808 AND 9223372036854775807)
    OR number::float8::text::numeric = number;

-- What passes here passes on the second server too, where it could only become a dead letter.
CREATE OR REPLACE FUNCTION outbox.checked_headers(given jsonb) RETURNS jsonb LANGUAGE plpgsql STRICT AS $$
DECLARE
    advice CONSTANT text := 'Headers are an object of strings, numbers and booleans, such as {"tenant": "blue"}.';
    headers jsonb := '{}';
    header record;
BEGIN
    IF jsonb_typeof(given) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object', HINT = advice;
    END IF;
    FOR header IN SELECT key, value, jsonb_typeof(value) AS type FROM jsonb_each(given)
                   WHERE NOT outbox.is_reserved_header(key) LOOP
        headers := headers || jsonb_build_object(header.key, header.value);
        IF octet_length(header.key) NOT BETWEEN 1 AND 128 THEN
            RAISE invalid_parameter_value USING MESSAGE = 'a header''s name must have 1 to 128 bytes', HINT = advice;
        ELSIF header.type NOT IN ('string', 'number', 'boolean') THEN
            RAISE invalid_parameter_value USING
                MESSAGE = format('header "%s" must be a string, a number or a boolean', header.key), HINT = advice;
        ELSIF header.type = 'number' AND NOT outbox.arrives_unchanged(header.value::numeric) THEN
            RAISE numeric_value_out_of_range USING
                MESSAGE = format('number in header "%s" fits neither bigint nor double precision', header.key),
                HINT = 'Pass it as a string, or round it to 15 significant digits.';
        ELSIF pg_column_size(headers) > 4096 THEN
            RAISE program_limit_exceeded USING MESSAGE = 'headers exceed 4096 bytes', HINT = 'Put large values into the payload.';
        END IF;
    END LOOP;
    RETURN headers;
END $$;

-- A repeated event_id is skipped here while its event waits, and by the second server afterwards.
CREATE OR REPLACE FUNCTION outbox.emit(
    event_type     text,
    payload        jsonb,
    entity_type    text  DEFAULT NULL,
    entity_id      text  DEFAULT NULL,
    ordering_key   text  DEFAULT NULL,
    workspace_id   text  DEFAULT NULL,
    project_id     text  DEFAULT NULL,
    initiator_id   text  DEFAULT NULL,
    initiator_type text  DEFAULT NULL,
    schema_version text  DEFAULT NULL,
    headers        jsonb DEFAULT NULL,
    event_id       uuid  DEFAULT NULL
) RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    has_given_id CONSTANT boolean := event_id IS NOT NULL;
BEGIN
    IF event_type IS NULL OR payload IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'event_type and payload must not be null',
            HINT = 'Only the arguments after payload can be left out of outbox.emit().';
    ELSIF entity_type IS NULL AND coalesce(entity_id, ordering_key) IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'entity_id and ordering_key need an entity_type',
            HINT = 'Give entity_type too.';
    END IF;
    PERFORM outbox.check_event_type(event_type);
    event_id := coalesce(event_id, outbox.new_event_id());
    INSERT INTO outbox.sql_edition_event (event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id,
                                          project_id, initiator_id, initiator_type, schema_version, headers, has_given_id)
    VALUES (event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id,
            project_id, initiator_id, coalesce(initiator_type, 'USER'), schema_version, outbox.checked_headers(headers), has_given_id)
        ON CONFLICT DO NOTHING;
    IF outbox.is_backlog_check_due() THEN
        PERFORM outbox.warn_of_backlog();
    END IF;
    RETURN event_id;
END $$;
COMMENT ON FUNCTION outbox.emit IS 'Writes a custom event in the current transaction, and returns its ID.';

CREATE OR REPLACE FUNCTION outbox.flush() RETURNS bigint LANGUAGE sql RETURN 0;
COMMENT ON FUNCTION outbox.flush IS 'Does nothing, because no event of the SQL edition waits for the commit.';

