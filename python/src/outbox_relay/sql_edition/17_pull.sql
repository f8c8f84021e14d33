-- What the holder of the lease calls. src/pull/kept_rows.hpp and positions.hpp are the other side.
--
-- A pull numbers its events where they are, by inserting one row for the batch. Most are delivered within a second or two, and
-- are then only deleted when their batch is closed. The others become kept events, until no destination lacks them.
--
-- The position of a destination is a floor, up to which it has got every event, and the exceptions that it is still owed.

IF to_regclass('outbox.sql_edition_batch') IS NULL THEN
    CREATE TABLE outbox.sql_edition_batch (
        last_order bigint PRIMARY KEY,          -- the pull_order of its last event
        pulled_at  timestamptz NOT NULL,
        ids        bigint[] NOT NULL,
        hashes     int[] NOT NULL,              -- of each event_id, in case the table is truncated and an id is used again
        pulled_ids int8multirange NOT NULL      -- of this batch and the earlier open ones
    ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_truncate = off);
    CREATE TABLE outbox.sql_edition_floor (
        destination text PRIMARY KEY,           -- '' stands for all that have no row, so 10,000 webhooks that keep up cost one write
        floor       bigint NOT NULL
    );
    CREATE TABLE outbox.sql_edition_owed (
        event_id    uuid,
        destination text,                       -- '' for a dead letter of the pull, which no destination has got
        state       text NOT NULL,              -- pending, dead, skipped, or unread: too large, so this is the only copy
        PRIMARY KEY (event_id, destination)
    );
END IF;

-- Each call starts with this one, so that a former holder changes nothing. The result includes the newest batch.
CREATE OR REPLACE FUNCTION outbox.lock_lease(held bigint) RETURNS outbox.sql_edition_lease LANGUAGE plpgsql AS $$
DECLARE
    lease outbox.sql_edition_lease;
    newest record;
    ignored text := pg_advisory_xact_lock('outbox.sql_edition_kept'::regclass::bigint << 32);
BEGIN
    SELECT * INTO lease FROM outbox.sql_edition_lease WHERE generation = held;
    IF NOT FOUND THEN
        RAISE object_in_use USING MESSAGE = 'this server no longer has the lease';
    END IF;
    SELECT last_order, pulled_ids INTO newest FROM outbox.sql_edition_batch
     WHERE last_order > coalesce(lease.last_order, 0) ORDER BY last_order DESC LIMIT 1;
    IF FOUND THEN
        lease.last_order := newest.last_order;
        lease.pulled_ids := newest.pulled_ids;
    END IF;
    RETURN lease;
END $$;

-- The events that no batch has, in the order of their IDs. The caller must limit them.
CREATE OR REPLACE FUNCTION outbox.unpulled_events(start bigint, pulled_ids int8multirange, max_rows int)
    RETURNS SETOF outbox.sql_edition_event LANGUAGE sql STABLE AS $$
    SELECT e.* FROM unnest(int8multirange(int8range(start, 9223372036854775807)) - coalesce(pulled_ids, '{}')) AS ids,
           LATERAL (SELECT * FROM outbox.sql_edition_event WHERE id >= lower(ids) AND id < upper(ids) ORDER BY id LIMIT max_rows) AS e
$$;

-- The commit is synchronous, which also flushes the commits of the events' writers. Otherwise a crash could take back a change
-- whose event was delivered, and this database would seem to have gone back in time.
CREATE OR REPLACE FUNCTION outbox.add_batch(lease outbox.sql_edition_lease, base bigint, ids bigint[], hashes int[]) RETURNS text
    LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO outbox.sql_edition_batch
    SELECT base + cardinality(ids), now(), ids, hashes, coalesce(lease.pulled_ids, '{}') + range_agg(int8range(id, id + 1))
      FROM unnest(ids) AS id;
    RETURN set_config('synchronous_commit', 'on', true);
END $$;

CREATE OR REPLACE FUNCTION outbox.lowest_floor() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT coalesce(min(floor), 0) FROM outbox.sql_edition_floor);
END $$;

-- Deletes the events of the batches up to that number, and keeps those that a destination lacks. Returns the new lease.
CREATE OR REPLACE FUNCTION outbox.close_batches(lease outbox.sql_edition_lease, upto bigint) RETURNS outbox.sql_edition_lease
    LANGUAGE plpgsql AS $$
DECLARE
    delivered CONSTANT bigint := outbox.lowest_floor();
BEGIN
    LOCK outbox.sql_edition_event, outbox.sql_edition_kept IN ROW EXCLUSIVE MODE;      -- in the order of a TRUNCATE
    -- With a plain "=", the planner may read the whole table for each ID, if ANALYZE has seen it empty.
    WITH closed AS (DELETE FROM outbox.sql_edition_batch WHERE last_order > lease.closed_order AND last_order <= upto RETURNING *),
         gone AS (DELETE FROM outbox.sql_edition_event AS e
                   USING closed, unnest(ids, hashes) WITH ORDINALITY AS p (pulled_id, hash, place)
                   WHERE e.id = ANY (ARRAY[pulled_id]) AND uuid_hash(e.event_id) = hash
               RETURNING last_order - cardinality(ids) + place AS pull_order, pulled_at, e.*)
    INSERT INTO outbox.sql_edition_kept
    SELECT * FROM gone WHERE pull_order > delivered OR (SELECT true FROM outbox.sql_edition_owed WHERE event_id = gone.event_id LIMIT 1);
    UPDATE outbox.sql_edition_lease
       SET last_order = lease.last_order, closed_order = greatest(closed_order, upto), checkpoint = lease.checkpoint,
           pulled_ids = (SELECT range_agg(int8range(id, id + 1)) FROM outbox.sql_edition_batch AS b, unnest(ids) AS id
                          WHERE b.last_order > greatest(lease.closed_order, upto))
    RETURNING * INTO lease;
    RETURN lease;
END $$;

-- Returns the next events, with their numbers and the time at which each was found. If there is none, one row has only that time.
-- "seen" is the highest number that the caller has stored.
--
-- The numbers start at the clock's microseconds. A counter would repeat them after a failover or a restore of this database,
-- and a puller would skip events that it has not seen. An event that may be too large is left to outbox.open_pull().
--
-- Most calls find nothing, and a statement that set up the transaction would double their cost. So this function has all the
-- settings that it needs. Without tcp_user_timeout, a puller that vanished during the reply would keep the lease locked.
CREATE OR REPLACE FUNCTION outbox.pull_events(held bigint, seen bigint, start bigint, max_rows int, max_bytes bigint,
                                              max_event_bytes bigint)
    RETURNS SETOF outbox.sql_edition_kept LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off
    SET enable_mergejoin = off SET jit = off SET max_parallel_workers_per_gather = 0 SET lock_timeout = '5s' AS $$
DECLARE
    lease outbox.sql_edition_lease := outbox.lock_lease(held);
    base CONSTANT bigint := greatest(seen, outbox.clock_number());
    e outbox.sql_edition_kept;
    ids bigint[] := '{}';
    hashes int[] := '{}';
    size bigint;
    ignored text;
BEGIN
    IF lease.last_order IS DISTINCT FROM seen THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the puller has not stored the last batch';
    ELSIF pg_column_size(lease.pulled_ids) > 2000 THEN      -- many rollbacks have left gaps, and each batch would repeat them
        lease := outbox.close_batches(lease, seen);
    END IF;
    FOR e IN SELECT 0, clock_timestamp(), * FROM outbox.unpulled_events(start, lease.pulled_ids, max_rows) LIMIT max_rows LOOP
        size := CASE WHEN pg_column_size(e.payload) > max_event_bytes THEN max_event_bytes + 1
                     ELSE 100::bigint + octet_length(e.payload::text)
                          + octet_length(concat(e.event_type, e.entity_type, e.entity_id, e.ordering_key, e.workspace_id, e.project_id,
                                                e.initiator_id, e.initiator_type, e.schema_version, e.headers)) END;
        IF size > max_event_bytes THEN
            RAISE program_limit_exceeded USING MESSAGE = 'an event is too large for a batch, so the puller will read it separately';
        END IF;
        ids := array_append(ids, e.id);
        hashes := array_append(hashes, uuid_hash(e.event_id));
        e.pull_order := base + cardinality(ids);
        RETURN NEXT e;
        max_bytes := max_bytes - size;
        EXIT WHEN max_bytes <= 0;
    END LOOP;
    IF FOUND THEN
        ignored := outbox.add_batch(lease, base, ids, hashes) || set_config('DateStyle', 'ISO', true)
                   || set_config('tcp_user_timeout', '30s', true);
    ELSE
        e.pulled_at := clock_timestamp();
        RETURN NEXT e;
    END IF;
END $$;

-- Precedes the other calls of each connection. Afterwards, the events that were numbered after "seen" are kept ones, which the
-- caller must read first. "further" new events are added to them, without being read here.
--
-- "last_order" is the highest number that was given. If that is below "seen", this database went back in time. It is null if
-- that is unknown, because the lease is new.
CREATE OR REPLACE FUNCTION outbox.open_pull(held bigint, seen bigint, further int,
                                            OUT last_order bigint, OUT checkpoint bigint, OUT is_empty boolean)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lease outbox.sql_edition_lease := outbox.lock_lease(held);
    base CONSTANT bigint := greatest(seen, lease.last_order, outbox.clock_number());
    added record;
BEGIN
    SELECT array_agg(id) AS ids, array_agg(uuid_hash(event_id)) AS hashes INTO added
      FROM (SELECT * FROM outbox.unpulled_events(-9223372036854775807, lease.pulled_ids, further) LIMIT further) AS e;
    IF added.ids IS NOT NULL THEN
        PERFORM outbox.add_batch(lease, base, added.ids, added.hashes);
        lease.last_order := base + cardinality(added.ids);
    END IF;
    last_order := coalesce(lease.last_order, (SELECT max(pull_order) FROM outbox.sql_edition_kept WHERE pull_order > seen));
    IF last_order IS DISTINCT FROM seen THEN
        lease.last_order := greatest(last_order, seen);
        PERFORM outbox.close_batches(lease, lease.last_order), set_config('synchronous_commit', 'on', true);
    END IF;
    checkpoint := lease.checkpoint;
    is_empty := lease.pulled_ids IS NULL AND NOT EXISTS (SELECT FROM outbox.sql_edition_kept WHERE pull_order > 0);
END $$;

-- Changes the positions, and closes the batches that are delivered or have had their time. "floors" has a floor by destination,
-- and "owed" has rows of that table. A null floor or state removes the row.
--
-- The commit is not synchronous. If a crash has taken back the "previous" checkpoint, these changes would leave out its events.
CREATE OR REPLACE FUNCTION outbox.save_positions(held bigint, seen bigint, previous bigint, checkpoint bigint, floors jsonb, owed jsonb)
    RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    lease outbox.sql_edition_lease := outbox.lock_lease(held);
    delivered bigint;
    upto bigint;
BEGIN
    IF lease.checkpoint <> previous THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the last checkpoint was lost';
    END IF;
    WITH changes AS (SELECT key, value::bigint FROM jsonb_each_text(floors)),
         removed AS (DELETE FROM outbox.sql_edition_floor WHERE destination = ANY (ARRAY(SELECT key FROM changes WHERE value IS NULL)))
    INSERT INTO outbox.sql_edition_floor SELECT * FROM changes WHERE value IS NOT NULL
        ON CONFLICT (destination) DO UPDATE SET floor = excluded.floor;
    IF owed <> '[]' THEN
        WITH changes AS (SELECT * FROM jsonb_populate_recordset(NULL::outbox.sql_edition_owed, owed)),
             removed AS (DELETE FROM outbox.sql_edition_owed AS o USING changes AS c
                          WHERE o.event_id = ANY (ARRAY[c.event_id]) AND o.destination = c.destination AND c.state IS NULL)
        INSERT INTO outbox.sql_edition_owed SELECT * FROM changes WHERE state IS NOT NULL
            ON CONFLICT (event_id, destination) DO UPDATE SET state = excluded.state;
    END IF;
    delivered := outbox.lowest_floor();
    SELECT max(last_order) INTO upto FROM outbox.sql_edition_batch
     WHERE last_order > lease.closed_order AND last_order <= seen AND (last_order <= delivered OR pulled_at < now() - interval '3 seconds');
    IF upto IS NOT NULL OR checkpoint <> lease.checkpoint THEN
        lease.checkpoint := checkpoint;
        PERFORM outbox.close_batches(lease, coalesce(upto, 0));
    END IF;
END $$;

-- Deletes kept events after that number, if no destination lacks them or they have expired. It looks at 5,000, up to the
-- number that it returns.
CREATE OR REPLACE FUNCTION outbox.release_events(held bigint, after bigint, expired bigint, OUT upto bigint, OUT has_more boolean)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    lease CONSTANT outbox.sql_edition_lease := outbox.lock_lease(held);
    last CONSTANT bigint := greatest(outbox.lowest_floor(), expired);
BEGIN
    upto := coalesce((SELECT pull_order FROM outbox.sql_edition_kept WHERE pull_order > after AND pull_order <= last
                       ORDER BY pull_order OFFSET 4999 LIMIT 1), last);
    has_more := upto < last;
    DELETE FROM outbox.sql_edition_kept AS k
     WHERE pull_order > after AND pull_order <= upto
       AND (SELECT true FROM outbox.sql_edition_owed AS o
             WHERE o.event_id = k.event_id AND (k.pull_order > expired OR state = 'unread') LIMIT 1) IS NULL;
END $$;

-- Open batches would look like events that wait for a puller.
CREATE OR REPLACE FUNCTION outbox.release_lease(held bigint, seen bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM outbox.close_batches(lease, least(seen, coalesce(lease.last_order, 0))) FROM outbox.lock_lease(held) AS lease;
    UPDATE outbox.sql_edition_lease SET beat_at = NULL;
END $$;
