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
        last_order bigint,              -- the highest pull_order that was given, unless a kept event has a higher one
        salt       uuid NOT NULL DEFAULT gen_random_uuid()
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
-- may be its own original, of which it is a disk snapshot.
CREATE OR REPLACE FUNCTION outbox.claim_lease(caller text, held bigint, destinations jsonb,
                                              OUT answer text, OUT generation bigint, OUT missing text[])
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
    SELECT 'granted', lease.generation INTO answer, generation;
END $$;

-- Each transaction that moves or deletes kept events starts with this call, so that a former holder changes nothing. It returns
-- the highest pull_order that was given here, or null if that is unknown. If the puller has seen a higher one, this database
-- went back in time. "seen" then becomes that number, so that it outlasts the events that the transaction deletes.
CREATE OR REPLACE FUNCTION outbox.check_lease(held bigint, seen bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    last bigint;
    last_kept bigint;
BEGIN
    PERFORM pg_advisory_xact_lock('outbox.sql_edition_kept'::regclass::bigint << 32);
    SELECT max(pull_order) INTO last_kept FROM outbox.sql_edition_kept;     -- first, as a TRUNCATE locks the tables in this order
    SELECT last_order INTO last FROM outbox.sql_edition_lease WHERE generation = held;
    IF NOT FOUND THEN
        RAISE object_in_use USING MESSAGE = 'this server no longer has the lease';
    ELSIF seen > coalesce(last, -1) THEN
        UPDATE outbox.sql_edition_lease SET last_order = seen;
    END IF;
    PERFORM set_config('outbox.has_lease', 'on', true);
    RETURN CASE WHEN last IS NOT NULL THEN greatest(last, last_kept) END;
END $$;

-- A puller that does not ask for the lease must not take events. The installer may delete kept events, and their highest
-- number is then saved, or the puller would find that this database went back.
CREATE OR REPLACE FUNCTION outbox.guard_kept_events() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF pg_has_role(session_user, current_user, 'MEMBER') THEN
        UPDATE outbox.sql_edition_lease SET last_order = greatest(last_order, (SELECT max(pull_order) FROM outbox.sql_edition_kept));
    ELSIF EXISTS (SELECT FROM outbox.sql_edition_lease) THEN
        RAISE object_in_use USING MESSAGE = 'only the holder of the lease may change the kept events',
            HINT = 'Update outbox_relay on this second server.';
    END IF;
    RETURN NULL;
END $$;
IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'outbox.sql_edition_kept'::regclass AND tgname = 'guard') THEN
    CREATE TRIGGER guard BEFORE INSERT OR DELETE OR TRUNCATE ON outbox.sql_edition_kept
        WHEN (current_setting('outbox.has_lease', true) IS DISTINCT FROM 'on') EXECUTE FUNCTION outbox.guard_kept_events();
END IF;

CREATE OR REPLACE FUNCTION outbox.release_lease(held bigint) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE outbox.sql_edition_lease SET beat_at = NULL WHERE generation = held
$$;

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
