-- The stage: what a transaction has captured, but writes only at its commit (66_flush.sql).
--
-- Each row names the one before it, and the setting outbox.staged names the last, so a rollback to a savepoint needs no work.
-- An index or a scan would make all SERIALIZABLE writers conflict. A writer can change the setting, but then its rows are
-- either found by a scan at the commit, or stay in the table, where outbox.problems() reports them.

IF to_regclass('outbox.sql_edition_stage') IS NULL THEN
    -- A row as its rule shows it. All values are text, so that a later ALTER TABLE of the transaction cannot affect them.
    CREATE TYPE outbox.row_version AS (
        state        int,       -- see state_sql(); 3 is outside the condition
        entity_id    text,
        ordering_key text,
        workspace_id text,
        project_id   text,
        news         bytea,     -- a digest of the columns whose change makes an event
        members      text[],    -- of "data": see member_sql()
        excluded     text[],    -- the same for "excluded_changes"
        identity     text,      -- the members of the key
        key          text[],
        inputs       text[]     -- the columns that the rule's SQL uses
    );
    CREATE TYPE outbox.list_edit AS (list text, item text[], sign int);

    CREATE UNLOGGED TABLE outbox.sql_edition_stage (
        previous       tid,
        kind           text NOT NULL,   -- row, item, event, skipped, off, or a step toward the flush: wait and flush
        shape          jsonb,           -- see shape_of()
        entity_id      text COLLATE "C",
        before         outbox.row_version,
        after          outbox.row_version,
        key            text[],
        edit           outbox.list_edit,
        initiator_id   text,
        initiator_type text,
        operation      text,            -- that was skipped
        reason         text,
        event          bigint,          -- the ID of an event that must follow the staged changes
        first          tid,             -- of a step: the row that began the chain
        transaction_id xid8 NOT NULL
    ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_truncate = off,
            toast.vacuum_truncate = off, toast_tuple_target = 8160);

    -- Updating a row locks the entities that hash to it. Advisory locks would run out of shared memory in a bulk write, and
    -- would let a REPEATABLE READ transaction publish a list that has changed since its snapshot.
    CREATE TABLE outbox.sql_edition_lock (slot bigint PRIMARY KEY) WITH (fillfactor = 70);
END IF;

CREATE OR REPLACE FUNCTION outbox.last_staged() RETURNS tid LANGUAGE sql STABLE
RETURN nullif(current_setting('outbox.staged', true), '')::tid;

-- Returns the row's place.
CREATE OR REPLACE FUNCTION outbox.stage(s outbox.sql_edition_stage) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    place text;
BEGIN
    s.previous := outbox.last_staged();
    s.transaction_id := pg_current_xact_id();
    -- The setting changes before the row's trigger can fire, which may stage further rows.
    INSERT INTO outbox.sql_edition_stage VALUES (s.*) RETURNING set_config('outbox.staged', ctid::text, true) INTO place;
    RETURN place;
END $$;

-- For the kinds of row that have few fields.
CREATE OR REPLACE FUNCTION outbox.stage_fields(fields jsonb) RETURNS text LANGUAGE sql
RETURN outbox.stage(jsonb_populate_record(NULL::outbox.sql_edition_stage, fields));

CREATE OR REPLACE FUNCTION outbox.slot_of(entity text, key text) RETURNS int LANGUAGE sql IMMUTABLE
RETURN hashtext(entity || ' ' || key) & 1048575;

-- In a fixed order, so that two commits cannot deadlock.
CREATE OR REPLACE FUNCTION outbox.lock_slots(slots int[]) RETURNS void LANGUAGE plpgsql STRICT AS $$
BEGIN
    INSERT INTO outbox.sql_edition_lock SELECT DISTINCT unnest(slots) ORDER BY 1 ON CONFLICT (slot) DO UPDATE SET slot = excluded.slot;
END $$;

-- Immediate locks have no order, so unrelated keys that shared a slot could deadlock. Each key therefore has a row of its own.
-- Another INSERT of it waits for this transaction, although the row is deleted.
CREATE OR REPLACE FUNCTION outbox.lock_key_now(entity text, key text) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    place tid;
BEGIN
    INSERT INTO outbox.sql_edition_lock VALUES (hashtextextended(entity || ' ' || key, 0) | (1::bigint << 63)) RETURNING ctid INTO place;
    DELETE FROM outbox.sql_edition_lock WHERE ctid = place;
END $$;

-- It is never null, or AND would go on to the costly check that follows it.
CREATE OR REPLACE FUNCTION outbox.may_be_off() RETURNS boolean LANGUAGE sql STABLE
RETURN (current_setting('outbox.off', true) <> '') IS TRUE;

-- Anyone can change the setting outbox.off, but only capture_off() can write the row that it names.
CREATE OR REPLACE FUNCTION outbox.off_row(OUT s outbox.sql_edition_stage) LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    SELECT * INTO s FROM outbox.sql_edition_stage
     WHERE ctid = nullif(current_setting('outbox.off', true), '')::tid AND kind = 'off' AND transaction_id = pg_current_xact_id();
END $$;

-- Counts a change that makes no event, because capture is off, or because its rule has this fault. Returns false if neither holds.
CREATE OR REPLACE FUNCTION outbox.skips(shape jsonb, operation text, fault text DEFAULT NULL) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    s outbox.sql_edition_stage := outbox.off_row();
BEGIN
    IF s.kind IS NULL AND fault IS NULL THEN
        RETURN false;
    END IF;
    s.reason := CASE WHEN s.kind IS NULL THEN fault ELSE s.reason END;
    s.kind := 'skipped';
    s.shape := shape;
    s.operation := operation;
    RETURN outbox.stage(s) IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION outbox.turn_off(reason text) RETURNS text LANGUAGE sql
RETURN set_config('outbox.off', outbox.stage_fields(jsonb_build_object('kind', 'off', 'reason', reason)), true);

