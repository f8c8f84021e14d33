-- Limits: the sizes that the extension allows by default.

CREATE OR REPLACE FUNCTION outbox.max_event_size() RETURNS int LANGUAGE sql IMMUTABLE RETURN 15 * 1024 * 1024;
CREATE OR REPLACE FUNCTION outbox.max_list_items() RETURNS int LANGUAGE sql IMMUTABLE RETURN 10000;

-- A stored jsonb is no bound for its text, because a number such as 1e100000 takes a few bytes. So this first adds up such numbers,
-- and prints the value only if they fit.
CREATE OR REPLACE FUNCTION outbox.is_longer(value jsonb, size int) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    digits bigint := 0;
    number jsonb;
BEGIN
    FOR number IN SELECT jsonb_path_query(value, 'strict $.** ? (@.type() == "number" && (@.abs() > 1e20 || @.abs() < 1e-20))') LOOP
        digits := digits + octet_length(number::text);
        EXIT WHEN digits > size;
    END LOOP;
    RETURN digits > size OR octet_length(value::text) > size;
END $$;

-- The members of "data" and "previous_attributes". One is omitted if it is a list with too many items, in either of the two, or
-- if the payload is still too large without the larger ones. Its name then moves to "omitted".
CREATE OR REPLACE FUNCTION outbox.fitted_members(payload json, key_names text[], list_names text[])
    RETURNS TABLE (part text, place bigint, name text, member text, is_omitted boolean) LANGUAGE sql IMMUTABLE AS $$
    WITH members AS (
        SELECT part, place, name, member, octet_length(member) AS size, part = 'data' AND name = ANY (key_names) AS is_key,
               bool_or(CASE WHEN name = ANY (list_names) THEN json_array_length(value) > outbox.max_list_items() ELSE false END)
                   OVER (PARTITION BY name) AS is_long
          FROM unnest('{data, previous_attributes}'::text[]) AS part, json_each(payload -> part) WITH ORDINALITY AS m (name, value, place),
               concat(to_json(name), ':', value) AS member
    ), savings AS (
        SELECT *, CASE WHEN NOT is_key THEN size - octet_length(to_json(name)::text) - 1 END AS saving FROM members
    )
    SELECT part, place, name, member, is_long OR NOT is_key AND
               octet_length(concat(payload::text, ',"truncated":true,"size":', octet_length(payload::text), ',"omitted":[]'))
               - sum(saving) OVER (ORDER BY is_long DESC, size DESC, part DESC, place DESC) + saving > outbox.max_event_size()
      FROM savings
$$;

-- The payload without its largest values, as in src/capture/plan/omitted_values.cpp.
CREATE OR REPLACE FUNCTION outbox.shortened(payload json, key_names text, list_names text[] DEFAULT NULL) RETURNS json
    LANGUAGE plpgsql AS $$
DECLARE
    ending CONSTANT text := ',"truncated":true,"size":' || octet_length(payload::text);
    omitting text;
    only_key text;
BEGIN
    BEGIN
        SELECT concat('{"data":{', string_agg(member, ',' ORDER BY place) FILTER (WHERE part = 'data' AND NOT is_omitted),
                      '},"previous_attributes":{', string_agg(member, ',' ORDER BY place) FILTER (WHERE part <> 'data' AND NOT is_omitted),
                      '}', ',"excluded_changes":' || (payload -> 'excluded_changes'), ending,
                      ',"omitted":[', string_agg(DISTINCT to_json(name)::text COLLATE "C", ',') FILTER (WHERE is_omitted), ']}'),
               string_agg(member, ',' ORDER BY place) FILTER (WHERE part = 'data' AND name = ANY (key_names::text[]))
          INTO omitting, only_key FROM outbox.fitted_members(payload, key_names::text[], list_names);
    EXCEPTION WHEN data_exception THEN
        NULL;       -- a json value has an escape that text cannot hold
    END;
    RETURN CASE WHEN octet_length(omitting) <= outbox.max_event_size() THEN omitting
                ELSE concat('{"data":{', CASE WHEN octet_length(only_key) < outbox.max_event_size() - 100 THEN only_key END,
                            '},"previous_attributes":{}', ending, '}') END;
END $$;

-- Every event of a plain rule passes here. In SQL, it would be inlined, and build the payload twice. The stored size includes a
-- header of 4 bytes. The names are an array's text, because PL/pgSQL would unpack an array at each call.
CREATE OR REPLACE FUNCTION outbox.fitted(payload json, key_names text) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    IF pg_column_size(payload) <= outbox.max_event_size() + 4 THEN
        RETURN payload;
    END IF;
    RETURN outbox.shortened(payload, key_names);
END $$;

CREATE OR REPLACE FUNCTION outbox.names_of_members(members text) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN ARRAY(SELECT json_object_keys(concat('{', members, '}')::json));

-- The JSON string with which a member begins. Parsing the whole member would fail on an escape that text cannot hold.
CREATE OR REPLACE FUNCTION outbox.name_in(member text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN substring(left(member, 500) FROM '^"(?:[^"[.backslash.]]|[[.backslash.]].)*"');

-- Whether one of these members is a list with too many items.
CREATE OR REPLACE FUNCTION outbox.has_long_list(lists text[]) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN EXISTS (SELECT FROM unnest(lists) AS list
                WHERE json_array_length(substr(list, length(outbox.name_in(list)) + 2)::json) > outbox.max_list_items());

