
-- The record of events that were discarded or dropped.

-- A UUIDv7 of the log has the milliseconds of its id before the version, and the microseconds after it.
-- A webhook knows only the UUID of an event that it gives up. If that leads to no id, a negative hash takes the place of
-- one in outbox.undelivered. Otherwise a trace would show the event as processed.
CREATE OR REPLACE FUNCTION outbox.event_number(event_id uuid) RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT id FROM outbox.emitted AS e WHERE e.event_id = $1),
                    CASE substr(digits, 13, 1)
                        WHEN '7' THEN ('x' || left(digits, 12))::bit(48)::bigint * 1000 + ('x' || substr(digits, 14, 3))::bit(12)::integer END,
                    ~(uuid_hash_extended($1, 0) & 9223372036854775807))
      FROM replace($1::text, '-', '') AS digits
$$;
COMMENT ON FUNCTION outbox.event_number IS
    'Internal. Returns the id that an event with this UUID has in the log, or a negative number if that is unknown.';

-- Small, sorted rows let a trace skip most of them by their bounds.
CREATE OR REPLACE FUNCTION outbox.record_undelivered(destination_id bigint, state text, ids bigint[]) RETURNS bigint
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO outbox.undelivered (destination_id, state, lowest_id, highest_id, ids)
    SELECT $1, $2, min(id), max(id), array_agg(id)
      FROM (SELECT id, (row_number() OVER (ORDER BY id) - 1) / 200 FROM unnest($3) AS id WHERE id IS NOT NULL) AS numbered (id, part)
     GROUP BY part;
    SELECT coalesce(cardinality($3), 0)::bigint;
$$;
COMMENT ON FUNCTION outbox.record_undelivered IS
    'Internal. Records that a relay or webhook has discarded or dropped these events. Returns their number.';

CREATE OR REPLACE FUNCTION outbox.undelivered_at(id bigint) RETURNS TABLE (destination_id bigint, state text, since timestamptz)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT DISTINCT ON (destination_id) destination_id, state, since FROM outbox.undelivered
     WHERE $1 BETWEEN lowest_id AND highest_id AND $1 = ANY (ids) ORDER BY destination_id, since DESC
$$;
COMMENT ON FUNCTION outbox.undelivered_at IS 'Internal. Returns the relays and webhooks that have discarded or dropped the event.';
