-- The lease, which admits one second server at a time, and only one that has the destinations of its predecessor.
-- src/pull/source_lease.hpp is the other side. No transaction stays open for it, because that would block pg_repack and
-- the PAUSE of a pooler.
--
-- Each holder gets a new generation, and renews the lease with a beat. Both tables are empty until the first claim.

IF to_regclass('outbox.sql_edition_lease') IS NULL THEN
    CREATE TABLE outbox.sql_edition_lease (
        is_only    boolean PRIMARY KEY DEFAULT true CHECK (is_only),
        puller     text NOT NULL,       -- the server that may change the destinations: usually the last holder
        generation bigint,
        beat_at    timestamptz,         -- null: the lease was released
        salt       uuid NOT NULL DEFAULT gen_random_uuid(),
        -- The rest belongs to 17_pull.sql.
        last_order   bigint,                    -- the highest pull_order that was given, unless a batch has a higher one
        pulled_ids   int8multirange,            -- of the open batches up to that one
        closed_order bigint NOT NULL DEFAULT 0, -- no batch up to here is open
        checkpoint   bigint NOT NULL DEFAULT 0  -- grows with each change of the positions
    );
    CREATE TABLE outbox.sql_edition_destination (
        name    text PRIMARY KEY,       -- with its kind
        address bytea                   -- a salted hash; null for a handler or a consumer
    );
END IF;

-- While this server was down, the holder could not beat, so the time counts from the start. The advisory lock is the lease of a
-- puller that may only read and delete events.
CREATE OR REPLACE FUNCTION outbox.has_puller(patience interval DEFAULT '20 seconds') RETURNS boolean LANGUAGE sql
RETURN EXISTS (SELECT FROM outbox.sql_edition_lease
                WHERE beat_at < clock_timestamp() + patience
                  AND greatest(beat_at, pg_postmaster_start_time()) > clock_timestamp() - patience)
    OR EXISTS (SELECT FROM pg_locks JOIN pg_database AS d ON d.oid = database
                WHERE datname = current_database() AND locktype = 'advisory' AND granted
                  AND (classid, objid, objsubid) = (1868722040, 'outbox.sql_edition_event'::regclass, 2));

CREATE OR REPLACE FUNCTION outbox.hashed_destinations(destinations jsonb, salt uuid) RETURNS SETOF outbox.sql_edition_destination
    LANGUAGE sql STABLE AS $$
    SELECT key, sha256(uuid_send(salt) || decode(value, 'hex')) FROM jsonb_each_text(destinations)
$$;

-- Takes or renews the lease. "held" is the caller's last generation, if it has one. "destinations" has a hash of the address of
-- each, by name. They can be many, so the caller passes null if they have not changed.
--
-- The answer is "granted", "taken" by another server, "refused" with the missing destinations, or "free": the caller must
-- repeat the call with its destinations. A server that starts after a crash waits too, but only for two beats. The holder
-- may be its own original, of which it is a disk snapshot. "source" identifies this database, also after a recovery or a move.
CREATE OR REPLACE FUNCTION outbox.claim_lease(caller text, held bigint, destinations jsonb,
                                              OUT answer text, OUT generation bigint, OUT source text, OUT missing text[])
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_hashjoin = on AS $$
DECLARE
    lease outbox.sql_edition_lease;
BEGIN
    PERFORM pg_advisory_xact_lock('outbox.sql_edition_kept'::regclass::bigint << 32);
    SELECT * INTO lease FROM outbox.sql_edition_lease;
    IF lease.generation = held THEN
        UPDATE outbox.sql_edition_lease SET beat_at = clock_timestamp();
    ELSE
        IF lease.puller <> caller AND destinations IS NOT NULL THEN
            missing := ARRAY(SELECT name FROM outbox.sql_edition_destination AS known
                               LEFT JOIN outbox.hashed_destinations(destinations, lease.salt) AS given USING (name)
                              WHERE given.name IS NULL OR known.address <> coalesce(given.address, '') ORDER BY name);
        END IF;
        answer := CASE WHEN missing <> '{}' THEN 'refused'
                       WHEN missing = '{}' AND (SELECT count(address) FROM outbox.sql_edition_destination) = 0 THEN 'refused'
                       WHEN lease.puller = caller AND outbox.has_puller('5 seconds') THEN 'taken'
                       WHEN lease.puller IS DISTINCT FROM caller AND outbox.has_puller() THEN 'taken'
                       WHEN destinations IS NULL THEN 'free' END;
        IF answer IS NOT NULL THEN
            RETURN;
        END IF;
        -- A counter would give a generation again after this database has been recovered to an earlier time.
        INSERT INTO outbox.sql_edition_lease (puller, generation, beat_at)
        VALUES (caller, greatest(lease.generation + 1, outbox.clock_number()), clock_timestamp())
            ON CONFLICT (is_only) DO UPDATE SET puller = caller, generation = excluded.generation, beat_at = excluded.beat_at
        RETURNING * INTO lease;
    END IF;
    IF destinations IS NOT NULL THEN
        DELETE FROM outbox.sql_edition_destination WHERE destinations -> name IS NULL;
        INSERT INTO outbox.sql_edition_destination
        SELECT * FROM outbox.hashed_destinations(destinations, lease.salt) EXCEPT TABLE outbox.sql_edition_destination
            ON CONFLICT (name) DO UPDATE SET address = excluded.address;
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    SELECT 'granted', lease.generation, left(encode(sha256(uuid_send(lease.salt)), 'hex'), 8) INTO answer, generation, source;
END $$;

-- It names one server, because a call that admitted any could admit a staging server that happens to wait.
CREATE OR REPLACE FUNCTION outbox.allow_puller(server text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (server ~ '^[0-9a-f]{16}$') IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the ID of a second server has 16 hexadecimal digits',
            HINT = 'Copy the call from last_error in outbox.pull_stats() on that server.';
    END IF;
    PERFORM pg_advisory_xact_lock('outbox.sql_edition_kept'::regclass::bigint << 32);
    IF outbox.has_puller() THEN
        RAISE object_in_use USING MESSAGE = 'a second server is pulling from this database',
            DETAIL = 'At its next restart, the other server would take its events.',
            HINT = 'Give a staging server its own source. To replace the second server, stop it first. If it is lost, or this '
                   || 'database has just started, wait for 20 seconds.';
    END IF;
    INSERT INTO outbox.sql_edition_lease (puller) VALUES (server) ON CONFLICT (is_only) DO UPDATE SET puller = server;
END $$;
COMMENT ON FUNCTION outbox.allow_puller IS
    'Lets a second server pull although it lacks destinations of the former one. Those destinations get no further events.';
