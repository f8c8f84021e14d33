-- The stage: what a transaction has captured, but writes only at its commit (66_flush.sql).
--
-- Each row names the one before it, and the setting outbox.staged names the last, so a rollback to a savepoint needs no work.
-- An index or a scan would make all SERIALIZABLE writers conflict. A writer can change the setting, but then its rows are
-- either found by a scan at the commit, or stay in the table, where outbox.problems() reports them.

IF to_regclass('outbox.sql_edition_stage') IS NULL THEN
    -- All that the shared functions must know about a rule. The changes of an entity are merged only if they have one shape.
    CREATE TYPE outbox.shape AS (
        id             bigint,      -- a hash of the other fields, and of the columns' types
        target         oid,
        table_name     text,
        entity         text,
        prefix         text,
        verbs          text[],      -- for insert, update and delete; a null would depend on array_nulls, so none is ''
        schema_version text,
        tenants        text,        -- see tenants_of()
        reader         text,        -- the name of that function
        coalesces      boolean,
        removes        boolean,     -- see reports_removals()
        has_key        boolean,     -- each row is an entity of its own at every moment
        locks          boolean,     -- its events depend on other rows
        template       text,        -- the members of "data" as a format
        watched        text         -- for each member, "1" if its change makes an event
    );
    -- A row as its rule shows it. All values are text, so that a later ALTER TABLE of the transaction cannot affect them.
    CREATE TYPE outbox.row_version AS (
        state        int,       -- see state_sql(); 3 is outside the condition
        entity_id    text,
        entity_key   text,      -- see entity_key_sql()
        ordering_key text,
        workspace_id text,
        project_id   text,
        members      text[],    -- the values of "data", as JSON
        details      text[],    -- beside a member, what tells different values with the same JSON apart
        unshown      text[],    -- digests of the columns that are watched but not published: see unshown_sql()
        identity     text,      -- the members of the key
        key          text[],
        inputs       text[]     -- the columns that the rule's SQL uses
    );
    CREATE TYPE outbox.list_edit AS (list text, item text[], sign int);
    CREATE TYPE outbox.list_item AS (entity_id text, key text[], edit outbox.list_edit);

    CREATE UNLOGGED TABLE outbox.sql_edition_stage (
        previous       tid,
        transaction_id xid8 NOT NULL,
        kind           text NOT NULL,   -- row, item, event, skipped or off
        shape          outbox.shape,
        entity_id      text COLLATE "C",
        before         outbox.row_version,
        after          outbox.row_version,
        item           outbox.list_item,
        initiator      text[],          -- its ID and type
        note           text[]           -- an event's ID; or the reason for being off, and the operation that was skipped
    ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_truncate = off,
            toast.vacuum_truncate = off, toast_tuple_target = 8160);

    -- One row for each chain of the stage, whose trigger flushes it.
    CREATE UNLOGGED TABLE outbox.sql_edition_chain (first tid NOT NULL)
        WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_truncate = off);

    -- Updating a row locks the entities that hash to it. Advisory locks would run out of shared memory in a bulk write, and
    -- would let a REPEATABLE READ transaction publish a list that has changed since its snapshot.
    CREATE TABLE outbox.sql_edition_lock (slot bigint PRIMARY KEY) WITH (fillfactor = 70);
END IF;

CREATE OR REPLACE FUNCTION outbox.last_staged() RETURNS tid LANGUAGE sql STABLE
RETURN nullif(current_setting('outbox.staged', true), '')::tid;

-- Returns the row's place. A row without a key is outside its rule's condition, and the flush ignores it.
CREATE OR REPLACE FUNCTION outbox.stage(kind text, shape outbox.shape DEFAULT NULL, before outbox.row_version DEFAULT NULL,
                                        after outbox.row_version DEFAULT NULL, initiator text[] DEFAULT NULL,
                                        item outbox.list_item DEFAULT NULL, note text[] DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    previous CONSTANT tid := outbox.last_staged();
    place tid;
BEGIN
    INSERT INTO outbox.sql_edition_stage
    VALUES (previous, pg_current_xact_id(), kind, shape,
            coalesce(after.entity_key, after.entity_id, before.entity_key, before.entity_id, item.entity_id), before, after, item,
            initiator, note) RETURNING ctid INTO place;
    IF previous IS NULL THEN
        INSERT INTO outbox.sql_edition_chain VALUES (place);
    END IF;
    RETURN set_config('outbox.staged', place::text, true);
END $$;

CREATE OR REPLACE FUNCTION outbox.slot_of(entity text, key text) RETURNS int LANGUAGE sql IMMUTABLE
RETURN hashtext(entity || ' ' || key) & 1048575;

-- The slots must ascend, so that two commits cannot deadlock.
CREATE OR REPLACE FUNCTION outbox.lock_slots(slots int[], may_prepare boolean DEFAULT true) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
BEGIN
    IF current_setting('max_prepared_transactions') <> '0' THEN
        IF may_prepare AND current_query() ~* 'prepare[[:space:]]+transaction' THEN
            RETURN outbox.lock_slots_for_prepare(slots);
        END IF;
    END IF;
    INSERT INTO outbox.sql_edition_lock SELECT unnest(slots) ON CONFLICT (slot) DO UPDATE SET slot = excluded.slot;
    RETURN true;
END $$;

-- A transaction manager may commit a prepared transaction only after this PREPARE has returned. If that one holds a slot,
-- PostgreSQL sees no deadlock (src/capture/event/key_wait.cpp). Nothing shows who holds a row, so any prepared transaction
-- with a slot counts.
CREATE OR REPLACE FUNCTION outbox.lock_slots_for_prepare(slots int[]) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '2s' AS $$
BEGIN
    LOOP
        BEGIN
            RETURN outbox.lock_slots(slots, may_prepare => false);
        EXCEPTION WHEN lock_not_available THEN
            PERFORM outbox.fail('deadlock_detected', 'PREPARE TRANSACTION waited too long for a prepared transaction',
                                'Commit or roll back the prepared transaction, and retry this one.')
               FROM pg_locks WHERE pid IS NULL AND relation = 'outbox.sql_edition_lock'::regclass;
        END;
    END LOOP;
END $$;

-- Immediate locks have no order, so unrelated keys that shared a slot could deadlock. Each key therefore has a row of its own.
-- Another INSERT of it waits for this transaction, although the row is deleted.
CREATE OR REPLACE FUNCTION outbox.lock_key_now(entity text, key text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    place tid;
BEGIN
    INSERT INTO outbox.sql_edition_lock VALUES (hashtextextended(entity || ' ' || key, 0) | (1::bigint << 63)) RETURNING ctid INTO place;
    DELETE FROM outbox.sql_edition_lock WHERE ctid = place;
END $$;

-- It is never null, or AND would go on to the costly check that follows it.
CREATE OR REPLACE FUNCTION outbox.may_be_off() RETURNS boolean LANGUAGE sql STABLE
RETURN (current_setting('outbox.off', true) <> '') IS TRUE;

-- The reason in an array, or null if capture is on. Anyone can change the setting outbox.off, but only capture_off() can write
-- the row that it names.
CREATE OR REPLACE FUNCTION outbox.off_note() RETURNS text[] LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT note FROM outbox.sql_edition_stage WHERE ctid = nullif(current_setting('outbox.off', true), '')::tid
                                                        AND kind = 'off' AND transaction_id = pg_current_xact_id());
END $$;

-- Counts a change that makes no event, because capture is off, or because its rule has this fault. Returns false if neither holds.
CREATE OR REPLACE FUNCTION outbox.skips(shape outbox.shape, operation text, fault text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql AS $$
DECLARE
    reason CONSTANT text[] := coalesce(outbox.off_note(), CASE WHEN fault IS NOT NULL THEN ARRAY[fault] END);
BEGIN
    shape.template := NULL;     -- a bulk write stages many of these
    RETURN CASE WHEN reason IS NOT NULL THEN outbox.stage('skipped', shape, note => ARRAY[reason[1], operation]) END IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION outbox.turn_off(note text[]) RETURNS text LANGUAGE sql
RETURN set_config('outbox.off', outbox.stage('off', note => note), true);

