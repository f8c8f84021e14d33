\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit

-- Assembled by make: the files of sql/updates/1.5/before, then all functions and views, then the files of
-- sql/updates/1.5/after.

-- Wait for a VACUUM before taking any lock that blocks other sessions. List each table that the script alters.
LOCK outbox.relay, outbox.scheduled_event, outbox.webhook_delivery, outbox.webhook_state, outbox.undelivered
  IN SHARE UPDATE EXCLUSIVE MODE;

CREATE INDEX schema_history_targets ON outbox.schema_history (target);

-- It has no unique key, so that two migrations never wait for each other's rows.
CREATE TABLE outbox.rule_index (
    name_hash  integer NOT NULL,
    scope_hash integer NOT NULL,
    target     oid     NOT NULL
);
ALTER TABLE outbox.rule_index REPLICA IDENTITY FULL;
CREATE INDEX rule_index_names ON outbox.rule_index (name_hash, scope_hash);
CREATE INDEX rule_index_targets ON outbox.rule_index (target);
COMMENT ON TABLE outbox.rule_index IS
    'Internal. Leads from a name to the tables whose rules may use it. The row with target 0 says that no rule is missing.';

CREATE TABLE outbox.vacated_name (
    schema_name name,
    table_name  name,
    is_list     boolean,
    source      regclass,
    owner       name,
    rule        text,
    comment     text,
    vacated_at  timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (schema_name, table_name, is_list)
);
CREATE INDEX vacated_name_sources ON outbox.vacated_name (source);
CREATE INDEX vacated_name_times ON outbox.vacated_name (vacated_at);
COMMENT ON TABLE outbox.vacated_name IS
    'The names that captured tables had before they were dropped, renamed or moved, with their last rules. A row stays until a '
    'table of that name is captured or passed to outbox.untrack(). A name that no table has expires after 30 days.';
COMMENT ON COLUMN outbox.vacated_name.source IS 'The table that had the name. For the table of a list, the one that had the rule. Null once it is dropped.';

COMMENT ON COLUMN outbox.parked.since IS
    'When the event got its current reason, or became dead. For an unroutable event, the wait behind an expired one counts too.';

ALTER TABLE outbox.relay ADD lost_at timestamptz;
COMMENT ON COLUMN outbox.relay.lost_at IS 'When it last lost events to max_retained. That is a problem until it is resumed.';

CREATE TYPE outbox.status AS (kind text, name text, lane smallint, severity text, condition text, problem text, since timestamptz,
                              oldest_pending timestamptz, backlog bigint, is_critical boolean, detail text);
COMMENT ON TYPE outbox.status IS
    'Internal. A row of outbox.destination_status(). The condition is losing, stalled, late, retrying, paused or working, and '
    'problem is its cause. With the severity ok, outbox.problems() does not report it yet.';

-- These come after the change of outbox.relay, because the webhook worker reads that table first in each transaction.
ALTER TABLE outbox.webhook_delivery ADD effect text, ADD entity_type text, ADD entity_id text;
CREATE INDEX webhook_delivery_dead_row ON outbox.webhook_delivery (key_hash) WHERE dead AND entity_id IS NOT NULL;
CREATE INDEX webhook_delivery_truncation ON outbox.webhook_delivery (webhook_id, entity_type, id) WHERE effect = 'truncate';
COMMENT ON COLUMN outbox.webhook_delivery.effect IS
    'Set only for a webhook with the option "mirror", like entity_type and entity_id: none, row, truncate or partial truncate.';

ALTER TABLE outbox.webhook_state ADD replaced bigint NOT NULL DEFAULT 0, ADD delete_routes jsonb;
COMMENT ON COLUMN outbox.webhook_state.delete_routes IS
    'For each pattern of the option "requests", how many DELETEs have got status 404, or null once any has found its resource.';

ALTER TABLE outbox.undelivered DROP CONSTRAINT undelivered_state_check, ADD CHECK (state IN ('discarded', 'dropped', 'replaced'));

-- The background workers.

CREATE OR REPLACE FUNCTION outbox.check_preload() RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_preload';
COMMENT ON FUNCTION outbox.check_preload IS
    'Internal. Raises object_not_in_prerequisite_state unless outbox_relay is in shared_preload_libraries.';

CREATE OR REPLACE FUNCTION outbox.start_keeper() RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_start_keeper';
COMMENT ON FUNCTION outbox.start_keeper IS
    'Internal. Asks the launcher to start the keeper of this database at commit. CREATE EXTENSION does this automatically.';

CREATE OR REPLACE FUNCTION outbox.wake_workers() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_wake_workers';
COMMENT ON FUNCTION outbox.wake_workers IS 'Internal. Wakes the workers of webhooks and jobs when the transaction commits.';

CREATE OR REPLACE FUNCTION outbox.workers()
    RETURNS TABLE (kind text, name text, lane smallint, failed boolean, waited interval, processes_needed integer)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_workers';
COMMENT ON FUNCTION outbox.workers IS
    'Internal. Lists the workers of this database for outbox.problems(), with the time that each has waited for a worker slot.';

CREATE OR REPLACE FUNCTION outbox.lanes_without_transform() RETURNS TABLE (relay text, lane smallint)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lanes_without_transform';
COMMENT ON FUNCTION outbox.lanes_without_transform IS
    'Internal. Lists the lanes whose last backoff began because their transform, its role or a privilege was missing.';

CREATE OR REPLACE FUNCTION outbox.sender_failures()
    RETURNS TABLE (relay_id integer, lane smallint, failures bigint, last_at timestamptz, cause text)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_sender_failures';
COMMENT ON FUNCTION outbox.sender_failures IS 'Internal. Lists the lanes whose sender process has failed, with the last cause.';

-- The event log, and custom events.

CREATE OR REPLACE FUNCTION outbox.refuse_foreign_row() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_refuse_foreign_row';
COMMENT ON FUNCTION outbox.refuse_foreign_row IS
    'Internal. Trigger function of outbox.event. Raises object_not_in_prerequisite_state for writes that do not come from the '
    'extension.';

CREATE OR REPLACE FUNCTION outbox.skip_replicated_row() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_skip_replicated_row';
COMMENT ON FUNCTION outbox.skip_replicated_row IS
    'Internal. Trigger function (ENABLE REPLICA) of every table in this schema. Discards the rows that logical replication '
    'applies. As the internal TRUNCATE trigger of a subscribed table, it writes the pending events.';

CREATE OR REPLACE FUNCTION outbox.commit_time(xid xid8) RETURNS timestamptz
    LANGUAGE c STRICT
    AS 'MODULE_PATHNAME', 'outbox_commit_time';
COMMENT ON FUNCTION outbox.commit_time IS
    'Internal. Returns when a transaction that wrote events committed. Null for prepared transactions, and for commits before '
    'the last server start or more than 65,536 transactions ago.';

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
) RETURNS uuid
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_emit';
COMMENT ON FUNCTION outbox.emit IS
    'Writes a custom event in the current transaction, and returns its event_id. A second call with the same event_id emits '
    'nothing. A null initiator_type means USER. headers is an object of strings, numbers and booleans; reserved names are '
    'ignored. Errors: null_value_not_allowed, invalid_parameter_value, check_violation if the payload does not match its '
    'registered schema.';

CREATE OR REPLACE FUNCTION outbox.flush() RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_flush';
COMMENT ON FUNCTION outbox.flush IS
    'Writes the events that wait for this transaction''s commit ("serialize": "commit") to the log now, so that a test can read '
    'them before ROLLBACK. Returns their number.';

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

-- How a call or view on a Citus coordinator says that it leaves out the workers. Elsewhere, these do nothing.

CREATE OR REPLACE FUNCTION outbox.warn_of_other_nodes() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_warn_of_other_nodes';
COMMENT ON FUNCTION outbox.warn_of_other_nodes IS 'Internal. Warns that a call covers only the Citus coordinator.';

-- A stable condition without columns is evaluated before the scan, and so also for a view without rows.
CREATE OR REPLACE FUNCTION outbox.note_other_nodes() RETURNS boolean
    LANGUAGE c STABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_note_other_nodes';
COMMENT ON FUNCTION outbox.note_other_nodes IS 'Internal. Sends a notice that a view covers only the Citus coordinator. Returns true.';

-- TimescaleDB's hypertables, whose chunks have copies of their row triggers.

CREATE OR REPLACE FUNCTION outbox.is_hypertable(target regclass) RETURNS boolean
    LANGUAGE c STABLE STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_is_hypertable';
COMMENT ON FUNCTION outbox.is_hypertable IS 'Internal. Whether the table is a hypertable of TimescaleDB.';

-- Tracked and adopted tables, and their rules.

CREATE OR REPLACE FUNCTION outbox.capture() RETURNS trigger
    LANGUAGE c
    AS 'MODULE_PATHNAME', 'outbox_capture';
COMMENT ON FUNCTION outbox.capture IS
    'Trigger function: writes one event per changed row. Its only argument is the rule, a JSON object (see outbox.track).';

CREATE OR REPLACE FUNCTION outbox.capture_list() RETURNS trigger
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_capture_list';
COMMENT ON FUNCTION outbox.capture_list IS
    'Internal. Trigger function that outbox.track() puts on the table of a list. Reports a changed row as a change of its '
    'entity.';

CREATE OR REPLACE FUNCTION outbox.guard_rules() RETURNS event_trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_guard_rules';
COMMENT ON FUNCTION outbox.guard_rules IS
    'Internal. Event trigger function: updates rules when columns are renamed or dropped, and raises '
    'dependent_objects_still_exist for DDL that would break a rule.';

CREATE OR REPLACE FUNCTION outbox.index_rules() RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_index_rules';
COMMENT ON FUNCTION outbox.index_rules IS 'Internal. Adds all rules to outbox.rule_index, and marks it as complete.';

-- These three fix their search_path themselves, because they pass the caller's on to the users' event triggers.
CREATE OR REPLACE FUNCTION outbox.track(target regclass, rule jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_track';
COMMENT ON FUNCTION outbox.track IS
    'Starts capturing a table, or replaces its rule. Returns the rule with its defaults filled in. An equal rule changes '
    'nothing. Errors: invalid_parameter_value, undefined_column, wrong_object_type, invalid_table_definition if the table has '
    'no usable key, duplicate_object if it has a conflicting trigger.';

CREATE OR REPLACE FUNCTION outbox.untrack(target regclass, if_exists boolean DEFAULT false) RETURNS void
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_untrack_any';
COMMENT ON FUNCTION outbox.untrack IS
    'Stops capturing a tracked or adopted table. Existing events are still delivered. Errors: undefined_object if the table is '
    'not tracked and if_exists is false.';

CREATE OR REPLACE FUNCTION outbox.alter_rule(target regclass, changes jsonb) RETURNS jsonb
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_alter_rule';
COMMENT ON FUNCTION outbox.alter_rule IS
    'Changes the given keys of a table''s rule, keeps the others, and returns the new rule. verbs, mask, enrich and lists are '
    'merged by member. Errors: undefined_object if the table is not tracked, and those of outbox.track().';

CREATE OR REPLACE FUNCTION outbox.rule_of(arguments bytea) RETURNS jsonb
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_rule_of';
COMMENT ON FUNCTION outbox.rule_of IS
    'Extracts the rule from the arguments of a trigger (pg_trigger.tgargs). Returns null if it is not JSON.';

CREATE OR REPLACE VIEW outbox.rules AS
    SELECT t.tgrelid::regclass AS target,
           t.tgname AS trigger_name,
           CASE t.tgenabled WHEN 'O' THEN 'origin' WHEN 'R' THEN 'replica' WHEN 'A' THEN 'always' ELSE 'disabled' END AS enabled,
           outbox.rule_of(t.tgargs) AS rule
      FROM pg_catalog.pg_trigger t
     WHERE t.tgfoid = 'outbox.capture()'::regprocedure
       AND t.tgnargs = 1
       AND (t.tgtype & 1) = 1       -- the row trigger; its TRUNCATE twin carries the same rule
       AND t.tgparentid = 0
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits JOIN pg_catalog.pg_trigger AS original ON original.tgrelid = inhparent
                        WHERE inhrelid = t.tgrelid AND original.tgname = t.tgname AND outbox.is_hypertable(inhparent));
COMMENT ON VIEW outbox.rules IS
    'The tracked tables and their rules. The rule is null if the argument of a manually created trigger is not JSON. Writes to '
    'that table then fail.';

CREATE OR REPLACE FUNCTION outbox.preview(
    target             regclass,
    op                 text,
    old                jsonb,
    new                jsonb,
    OUT event_type     text,
    OUT entity_type    text,
    OUT entity_id      text,
    OUT ordering_key   text,
    OUT payload        json,
    OUT workspace_id   text,
    OUT project_id     text,
    OUT initiator_id   text,
    OUT initiator_type text,
    OUT schema_version text
) RETURNS SETOF record
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_preview';
COMMENT ON FUNCTION outbox.preview IS
    'Returns the events that a change of a tracked table would produce, without writing anything. op is insert, update, delete '
    'or truncate. Pass null for a row that the operation lacks. Omitted columns are null, or unchanged in the new row of an '
    'update. Errors: undefined_object if the table is not tracked, insufficient_privilege unless the caller owns it, '
    'undefined_column, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.capture_off(reason text DEFAULT NULL) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_capture_off';
COMMENT ON FUNCTION outbox.capture_off IS
    'Suppresses capture for the rest of the transaction. At commit, one outbox.uncaptured event per table reports the number of '
    'changes, the user and the reason (at most 1024 bytes). Errors: invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.reconcile(
    target         regclass,
    since          timestamptz DEFAULT NULL,
    updated_at     text        DEFAULT 'updated_at',
    created_at     text        DEFAULT NULL,
    OUT entity_id  text,
    OUT event_type text,
    OUT reason     text,
    OUT event_id   uuid
) RETURNS SETOF record
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reconcile';
COMMENT ON FUNCTION outbox.reconcile IS
    'Emits the missing events of a tracked table: those recorded in outbox.capture_failure and, with since, those of rows '
    'modified since then. updated_at and created_at name timestamp columns. Returns a row per event, whose reason is "failed", '
    '"changed without event" or "perhaps changed". Errors: insufficient_privilege unless the caller owns the table, '
    'undefined_object if it is not tracked, undefined_column.';

-- It has no search_path of its own, because it passes the session's on to the triggers of a local table.
CREATE OR REPLACE FUNCTION outbox.adopt(target regclass, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_adopt_any';
COMMENT ON FUNCTION outbox.adopt IS
    'Turns the unprocessed and future rows of an outbox table into events. A foreign table is pulled by a worker. '
    'outbox.untrack() undoes it.';

CREATE OR REPLACE FUNCTION outbox.adopted_row() RETURNS trigger
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_adopted_row';
COMMENT ON FUNCTION outbox.adopted_row IS 'Internal. Trigger function of adopted tables.';

CREATE OR REPLACE FUNCTION outbox.table_without_ids() RETURNS regclass
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT min(tgrelid)::regclass FROM pg_trigger, decode('00', 'hex') AS separator
     WHERE tgfoid = 'outbox.adopted_row'::regproc AND tgparentid = 0
       AND position(separator || 'no_deduplication' || separator IN separator || tgargs) > 0
$$;
COMMENT ON FUNCTION outbox.table_without_ids IS
    'Internal. Returns an adopted table whose event IDs are not recorded in outbox.emitted, or null if there is none.';

-- Tracking all tables of a schema.

CREATE OR REPLACE FUNCTION outbox.track_schema(schema regnamespace, rule jsonb DEFAULT '{}')
    RETURNS TABLE (target regclass, tracked boolean, reason text)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    -- Column names are compared in lowercase and without these characters.
    ignored CONSTANT text := '_ "';
    entries jsonb;
    unknown text;
    misfit text;
BEGIN
    IF schema IS NULL OR jsonb_typeof(rule) IS DISTINCT FROM 'object' OR rule ?| '{entity, prefix}' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.track_schema() needs a schema and a rule without "entity" or "prefix"',
              HINT = 'Each table''s events are named after the table.';
    END IF;
    IF (SELECT count(*) > 10000 OR sum(octet_length(value::text)) > 8388608
          FROM (SELECT jsonb_path_query(rule, 'strict $.** ? (@.type() != "object" && @.type() != "array")') LIMIT 10001) AS scalars (value)) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the rule has more than 10000 values or 8 MB', HINT = 'Track the tables one by one.';
    END IF;
    -- The entries of these keys apply only to the tables that have their column.
    SELECT jsonb_agg(jsonb_build_object('key', key, 'letters', letters, 'way', way)),
           min(name) FILTER (WHERE letters NOT IN (SELECT translate(lower(attname), ignored, '') FROM pg_attribute JOIN pg_class AS c ON c.oid = attrelid
                                                    WHERE relnamespace = schema))
      INTO entries, unknown
      FROM (SELECT key, name, NULL FROM unnest('{exclude, ignore}'::text[]) AS key,
                   jsonb_path_query(rule -> key, '$[*]') AS item, string_to_table(item #>> '{}', ',') AS name
            UNION ALL
            SELECT 'mask', * FROM jsonb_each(CASE jsonb_typeof(rule -> 'mask') WHEN 'object' THEN rule -> 'mask' END)) AS e (key, name, way),
           translate(lower(name COLLATE "C"), ignored, '') AS letters;
    IF unknown IS NOT NULL THEN
        RAISE undefined_column USING MESSAGE = format('no table in schema %s has a column "%s"', schema, unknown), HINT = 'Check the spelling.';
    END IF;
    FOR target, reason IN
        SELECT c.oid,
               CASE WHEN relispartition THEN 'a partition uses the rule of its parent'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture'::regproc AND tgtype & 1 = 1)
                    THEN 'already tracked'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture'::regproc)
                    THEN 'its row trigger is missing: see outbox.alter_rule()'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.adopted_row'::regproc) THEN 'already adopted'
                    WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'outbox.capture_list'::regproc) THEN 'already in a list'
                    WHEN relname ~* 'outbox' THEN 'looks like an outbox table: see outbox.adopt()'
                    WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')) THEN 'belongs to an extension'
                    WHEN relname ~ '^(django_|auth_(user|group|permission)|authtoken_|celery_|alembic_version$|ar_internal_metadata$|flyway_schema_history$|(schema|_prisma|knex)_migrations)'
                    THEN 'belongs to a framework'
                    WHEN NOT rule ? 'entity_id'
                    THEN (SELECT format('its key "%s" looks like a secret, which every event would carry', attname)
                            FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey) JOIN pg_type AS t ON t.oid = atttypid
                           WHERE indrelid = c.oid AND indisprimary AND (typcategory = 'S' OR typname = 'bytea')
                             AND translate(lower(relname || '.' || attname), ignored, '')
                                 ~ '(token|secret|apikey|session(key|id)|[.]sid|(session|token|apikey)s?[.](id|key))$'
                           LIMIT 1) END
          FROM pg_class AS c WHERE relnamespace = schema AND relkind IN ('r', 'p', 'f')
         ORDER BY relkind = 'r' AND relhassubclass, relname -- a parent would warn of children that are not tracked yet
    LOOP
        BEGIN
            PERFORM outbox.track(target, context || rule || own)
               FROM LATERAL (SELECT coalesce(jsonb_object_agg(key, value), '{}')
                               FROM (SELECT key, CASE key WHEN 'mask' THEN jsonb_object_agg(attname, way) FILTER (WHERE attname IS NOT NULL)
                                                          ELSE jsonb_agg(DISTINCT attname) FILTER (WHERE attname IS NOT NULL) END
                                       FROM jsonb_to_recordset(entries) AS e (key text, letters text, way jsonb)
                                       LEFT JOIN pg_attribute ON attrelid = target AND translate(lower(attname), ignored, '') = letters
                                      GROUP BY key) AS keys (key, value)) AS o (own),
                    LATERAL (SELECT coalesce(jsonb_object_agg(key, attname ORDER BY attname = key), '{}')
                               FROM unnest('{workspace_id, project_id, initiator_id}'::text[]) AS key
                               JOIN pg_attribute ON attrelid = target AND translate(lower(attname), ignored, '') = translate(key, ignored, '')
                              WHERE (own -> 'mask' ? attname) IS NOT TRUE AND attgenerated <> 'v') AS c (context)
              WHERE reason IS NULL;
        EXCEPTION
            WHEN syntax_error_or_access_rule_violation THEN
                reason := SQLERRM;
            WHEN invalid_parameter_value THEN
                -- An error that names no table is about the rule itself.
                GET STACKED DIAGNOSTICS misfit = TABLE_NAME;
                IF misfit = '' THEN
                    RAISE;
                END IF;
                reason := SQLERRM;
        END;
        tracked := reason IS NULL;
        RETURN NEXT;
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.track_schema IS
    'Tracks every suitable table of a schema. Returns a row per table, with the reason if it was skipped.';

-- Capture on a logical replica.

-- Since PostgreSQL 16, an abort also advances the subscription's position. Until 16.5, it did so after an error in the commit of
-- an applied transaction, which is where rules with lists run. PostgreSQL 17.0 has the fix.
CREATE OR REPLACE FUNCTION outbox.skips_failed_commits(server_version integer DEFAULT current_setting('server_version_num')::integer)
    RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN server_version BETWEEN 160000 AND 160004;
COMMENT ON FUNCTION outbox.skips_failed_commits IS
    'Internal. Whether a subscription of this PostgreSQL release skips a transaction whose commit fails.';

CREATE OR REPLACE FUNCTION outbox.capture_replicated(enabled boolean DEFAULT true) RETURNS integer
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    functions CONSTANT regproc[] := '{outbox.capture, outbox.capture_list, outbox.adopted_row}';
    other_modes CONSTANT "char"[] := CASE WHEN enabled THEN '{O}' ELSE '{A,R}' END;
    -- From PostgreSQL 19 on, subscriptions also have sequences, which make no events.
    subscribed CONSTANT pg_subscription_rel[] := ARRAY(SELECT r FROM pg_subscription_rel AS r
                                                        WHERE srrelid NOT IN (SELECT seqrelid FROM pg_sequence));
    copying text := (SELECT min(srrelid::regclass::text) FROM unnest(subscribed) WHERE srsubstate <> 'r');
    applies_early name := (SELECT min(subname::text) FROM pg_subscription
                            WHERE oid IN (SELECT srsubid FROM unnest(subscribed)) AND (subtwophasestate <> 'd' OR substream::text = 'p'));
    tables regclass[];
    busy regclass;
    is_waiting boolean;
    target regclass;
    trigger_name name;
    subscription record;
    gap text;
BEGIN
    IF enabled IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'argument "enabled" must not be null', HINT = 'Pass true or false.';
    END IF;
    IF enabled AND outbox.skips_failed_commits() THEN
        RAISE feature_not_supported USING
              MESSAGE = format('PostgreSQL %s can lose replicated transactions', split_part(current_setting('server_version'), ' ', 1)),
              DETAIL = 'If a rule fails at commit, the subscription skips the transaction instead of retrying it.',
              HINT = 'Update this server to the latest minor release of PostgreSQL 16.';
    END IF;
    -- Rules lock ordering keys, which the source does not. The apply worker would wait forever for such a lock of a transaction
    -- whose commit it has yet to read.
    IF enabled AND applies_early IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING
              MESSAGE = format('subscription "%s" applies transactions before they have committed', applies_early),
              HINT = 'Give it streaming = on instead of parallel, and create it without two_phase.';
    END IF;
    -- An initial copy would make an event for every row. Later copies are meant to, so that a new table loses no change.
    IF enabled AND NOT (SELECT captures_replicated FROM outbox.installation) THEN
        IF cardinality(subscribed) = 0 THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'no subscription replicates a table into this database',
                  HINT = 'Run CREATE SUBSCRIPTION first, with a publication that has tables.';
        ELSIF copying IS NOT NULL THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = format('the initial copy of table %s has not finished', copying),
                  DETAIL = coalesce((SELECT 'The last error was: ' || detail
                                       FROM (SELECT srsubid, array_agg(srrelid) FROM unnest(subscribed)
                                              WHERE srsubstate <> 'r' GROUP BY 1) AS unfinished (subid, relids),
                                            outbox.subscription_findings(subid)
                                      WHERE finding = 'error' AND (relid = 0 OR relid = ANY (relids)) LIMIT 1), 'No error has occurred.'),
                  HINT = 'Call the function again when srsubstate is "r" in all rows of pg_subscription_rel.';
        END IF;
    END IF;
    UPDATE outbox.installation SET captures_replicated = enabled;

    -- This may wait for the source, so it comes before the locks.
    FOR subscription IN SELECT subid, subname FROM outbox.captured_subscriptions() WHERE enabled LOOP
        IF NOT outbox.compare_with_source(subscription.subid) THEN
            RAISE WARNING 'could not compare the rules with the publications of subscription "%"', subscription.subname
                  USING HINT = 'Call outbox.health() when the source is available.';
        END IF;
    END LOOP;

    -- The apply worker locks tables in any order. To avoid a deadlock, this waits for a lock only while it holds no other.
    tables := ARRAY(SELECT DISTINCT tgrelid FROM pg_trigger WHERE tgfoid = ANY (functions) AND tgenabled = ANY (other_modes));
    busy := tables[1];
    WHILE busy IS NOT NULL LOOP
        BEGIN
            is_waiting := true;
            EXECUTE format('LOCK ONLY %s IN SHARE ROW EXCLUSIVE MODE', busy);
            is_waiting := false;
            FOREACH busy IN ARRAY tables LOOP
                EXECUTE format('LOCK ONLY %s IN SHARE ROW EXCLUSIVE MODE NOWAIT', busy);
            END LOOP;
            busy := NULL;
        EXCEPTION WHEN lock_not_available THEN
            IF is_waiting THEN
                RAISE;      -- the caller's lock_timeout
            END IF;
        END;
    END LOOP;

    FOR target, trigger_name IN SELECT tgrelid, tgname FROM pg_trigger
                                 WHERE tgfoid = ANY (functions) AND tgenabled = ANY (other_modes) LOOP
        -- The users' event triggers expect the session's search_path, which must not apply to another role.
        EXECUTE format('%s ALTER TABLE ONLY %s ENABLE %s TRIGGER %I; SET LOCAL search_path = pg_catalog, pg_temp',
                       CASE WHEN current_user = session_user THEN 'SET LOCAL search_path TO DEFAULT;' END,
                       target, CASE WHEN enabled THEN 'ALWAYS' END, trigger_name);
    END LOOP;

    -- A publication may be narrow on purpose, so these are no errors.
    FOR gap IN SELECT detail FROM (SELECT * FROM outbox.mismatch_problems() UNION ALL SELECT * FROM outbox.unreplicated_problems()) AS p
                WHERE enabled LOOP
        RAISE WARNING '%', gap USING HINT = 'Events may be missing or wrong. Make the publication, the tables and the rules agree.';
    END LOOP;
    RETURN cardinality(tables);
END
$$;
COMMENT ON FUNCTION outbox.capture_replicated IS
    'Makes all present and future rules capture the changes that subscriptions apply, or with false ends that. Returns the number '
    'of tables whose triggers it has changed. Warns of what the rules need but the publications lack. Errors: '
    'object_not_in_prerequisite_state until the initial copy has finished, and for a subscription with two_phase or parallel '
    'streaming; feature_not_supported on PostgreSQL 16.0 to 16.4.';

CREATE OR REPLACE FUNCTION outbox.subscription_findings(subid oid) RETURNS TABLE (finding text, relid oid, since timestamptz, detail text)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_subscription_findings';
COMMENT ON FUNCTION outbox.subscription_findings IS
    'Internal. Returns the errors of the apply worker (relid 0) and of table copies since their last commit, the delay of the '
    'changes, and how the source differs from this server. It asks the source every 10 seconds.';

CREATE OR REPLACE FUNCTION outbox.compare_with_source(subid oid) RETURNS boolean
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_compare_with_source';
COMMENT ON FUNCTION outbox.compare_with_source IS
    'Internal. Asks the source now, for outbox.subscription_findings(). Returns false if the comparison is incomplete.';

-- The JSON Schemas of captured events.

CREATE OR REPLACE FUNCTION outbox.payload_columns(target regclass) RETURNS TABLE (part text, name text, type regtype, nullable boolean, style text)
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_payload_columns';
COMMENT ON FUNCTION outbox.payload_columns IS
    'Internal. Returns the members of data, previous_attributes and excluded_changes under the rule of a table.';

CREATE OR REPLACE FUNCTION outbox.value_schema(type regtype, nullable boolean DEFAULT true, style text DEFAULT 'plain') RETURNS jsonb
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t pg_type := (SELECT p FROM pg_type AS p WHERE oid = type);
    schema jsonb;
BEGIN
    IF t.typtype = 'd' THEN
        RETURN outbox.value_schema(t.typbasetype, nullable, style);
    END IF;
    schema := CASE
        WHEN style = 'null' THEN '{"type": "null", "description": "masked"}'
        WHEN style = 'redact' THEN '{"type": "string", "description": "redacted"}'
        WHEN style = 'sha256' THEN '{"type": "string", "description": "sha256"}'
        WHEN style = 'string' THEN '{"type": "string", "description": "numeric string"}'
        WHEN type = 'bool'::regtype THEN '{"type": "boolean"}'
        WHEN type = ANY ('{int2, int4, int8}'::regtype[]) THEN '{"type": "integer"}'
        WHEN type = ANY ('{float4, float8, numeric}'::regtype[]) THEN '{"type": ["number", "string"], "pattern": "^(NaN|-?Infinity)$"}'
        WHEN type = 'uuid'::regtype THEN '{"type": "string", "format": "uuid"}'
        WHEN type = ANY ('{date, timestamptz}'::regtype[]) THEN jsonb_build_object(
            'type', 'string', 'description', type::text,
            'anyOf', jsonb_build_array(jsonb_build_object('format', CASE t.typname WHEN 'date' THEN 'date' ELSE 'date-time' END),
                                       '{"pattern": "^-?infinity$| BC$|^[0-9]{5,}-"}'::jsonb))
        -- PostgreSQL does not enforce the number of dimensions.
        WHEN t.typsubscript = 'array_subscript_handler'::regproc THEN jsonb_build_object(
            'type', 'array', 'items', jsonb_build_object('anyOf', jsonb_build_array(outbox.value_schema(t.typelem), '{"type": "array"}'::jsonb)))
        WHEN t.typtype = 'c' OR type = 'record'::regtype THEN (
            SELECT jsonb_build_object('type', 'object', 'required', coalesce(jsonb_agg(attname ORDER BY attname), '[]'),
                                      'properties', coalesce(jsonb_object_agg(attname, outbox.value_schema(atttypid)), '{}'))
              FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped)
        WHEN type = 'json'::regtype OR EXISTS (SELECT FROM pg_cast WHERE castsource = type AND casttarget = 'json'::regtype) THEN '{}'
        WHEN t.typtype = 'e' THEN jsonb_build_object('type', 'string', 'enum', to_jsonb(
            ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = type ORDER BY enumsortorder) || CASE WHEN nullable THEN '{NULL}'::name[] END))
        WHEN t.typcategory = 'S' THEN '{"type": "string"}'
        ELSE jsonb_build_object('type', 'string', 'description', t.typname) END;
    RETURN CASE WHEN nullable AND schema -> 'type' <> '"null"' THEN jsonb_set(schema, '{type}', (schema -> 'type') || '["null"]') ELSE schema END;
END
$$;
COMMENT ON FUNCTION outbox.value_schema IS 'Internal. Returns the JSON Schema of a captured value of this type.';

CREATE OR REPLACE FUNCTION outbox.payload_schema(target regclass) RETURNS jsonb
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH columns AS (
        SELECT part, name, outbox.value_schema(type, nullable, style) AS schema FROM outbox.payload_columns(target)
    ), lists AS (
        SELECT substring(part FROM ' of (.*)') AS name,
               CASE WHEN part LIKE 'item%' THEN jsonb_agg(schema) -> 0
                    ELSE jsonb_build_object('type', 'object', 'required', jsonb_agg(name ORDER BY name COLLATE "C"),
                                            'properties', jsonb_object_agg(name, schema)) END AS item
          FROM columns WHERE part NOT IN ('data', 'previous_attributes', 'excluded_changes') GROUP BY part
    ), members AS (
        SELECT * FROM columns WHERE part IN ('data', 'previous_attributes')
        UNION ALL
        SELECT part, name, jsonb_build_object('type', 'array', 'items', jsonb_build_object('anyOf', jsonb_build_array(item)))
          FROM lists, unnest('{data, previous_attributes}'::text[]) AS part
    )
    SELECT jsonb_build_object(
               '$schema', 'http://json-schema.org/draft-07/schema#', 'type', 'object', 'required', '["data", "previous_attributes"]'::jsonb,
               'properties', '{"truncated": {"const": true}, "size": {"type": "integer"}}' || jsonb_build_object(
                   'data', jsonb_build_object('type', 'object', 'properties', coalesce(data, '{}')),
                   'previous_attributes', jsonb_build_object('type', 'object', 'properties', coalesce(previous, '{}')))
                   || CASE WHEN EXISTS (SELECT FROM columns WHERE part = 'excluded_changes')
                           THEN '{"excluded_changes": {"type": "array", "items": {"type": "string"}}}' ELSE '{}' END::jsonb,
               'if', '{"required": ["truncated"]}'::jsonb,
               'else', jsonb_set('{"properties": {"data": {"type": "object"}}}', '{properties, data, required}', coalesce(names, '[]')))
      FROM (SELECT jsonb_object_agg(name, schema) FILTER (WHERE part = 'data'), jsonb_object_agg(name, schema) FILTER (WHERE part <> 'data'),
                   jsonb_agg(name ORDER BY name COLLATE "C") FILTER (WHERE part = 'data')
              FROM members) AS parts (data, previous, names)
$$;
COMMENT ON FUNCTION outbox.payload_schema IS 'Internal. Returns the JSON Schema of the row events of a tracked table.';

-- This compiles no rule, so it neither locks a table nor fails on a broken rule.
CREATE OR REPLACE FUNCTION outbox.captured_types_of(tracked regclass) RETURNS TABLE (entity text, prefix text, contract text, operation text, event_type text)
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH rules AS MATERIALIZED (SELECT rule, relname::text FROM outbox.rules JOIN pg_class ON oid = target WHERE target = tracked)
    SELECT DISTINCT entity COLLATE "default", prefix COLLATE "default", lower(rule ->> 'contract'), operation, start || '.' || verb COLLATE "default"
      FROM rules, coalesce(rule ->> 'entity', relname) AS entity, coalesce(rule ->> 'prefix', entity) AS prefix,
           jsonb_each_text('{"insert": "created", "update": "updated", "delete": "deleted", "truncate": "truncated", "snapshot": "snapshot"}'
                           || CASE jsonb_typeof(rule -> 'verbs') WHEN 'object' THEN rule -> 'verbs' ELSE '{}' END) AS v (operation, verb),
           LATERAL (SELECT prefix UNION
                    SELECT m[1] FROM regexp_matches(rule ->> 'variant', $re$\m(?:select|then|else)\s+'([^']+)'$re$, 'gi') AS m
                     WHERE operation <> 'truncate') AS p (start)
     WHERE verb IS NOT NULL AND rule IS NOT NULL;
END
$$;
COMMENT ON FUNCTION outbox.captured_types_of IS
    'Internal. Returns the event types of a tracked table, including the constant results of a variant.';

CREATE OR REPLACE FUNCTION outbox.captured_types() RETURNS TABLE (target regclass, entity text, prefix text, contract text, operation text, event_type text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM (SELECT DISTINCT target FROM outbox.rules) AS tracked, outbox.captured_types_of(target)
$$;
COMMENT ON FUNCTION outbox.captured_types IS 'Internal. Returns the event types of all tracked tables.';

-- Schema versions: the contracts of rules, and registered schemas.

CREATE OR REPLACE FUNCTION outbox.schema_breaks(old jsonb, new jsonb, path text DEFAULT NULL)
    RETURNS TABLE (member text, change text, becomes_nullable boolean)
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    compared CONSTANT text[] := '{type, enum, properties, required, else, items}';
    old_types jsonb := '[]' || (old -> 'type');
    new_types jsonb := '[]' || (new -> 'type');
BEGIN
    IF new IS NULL THEN
        RETURN QUERY SELECT path, 'is removed', false;
    ELSIF old_types - 'null' IS DISTINCT FROM new_types - 'null' OR old - compared <> new - compared
          OR old ? 'enum' AND NOT new ? 'enum' THEN
        RETURN QUERY SELECT path, format('changes from %s to %s', VARIADIC ARRAY(
            SELECT coalesce(CASE WHEN s ? 'enum' THEN 'enum' END, s ->> 'format', s ->> 'description', s -> 'type' ->> 0, 'any JSON')
              FROM unnest(ARRAY[old, new]) AS s)), false;
    ELSIF new_types ? 'null' AND NOT old_types ? 'null' THEN
        RETURN QUERY SELECT path, 'becomes nullable', true;
    ELSIF old ? 'items' THEN
        RETURN QUERY SELECT * FROM outbox.schema_breaks(old #> '{items, anyOf, 0}', new #> '{items, anyOf, 0}', path || '[]');
    ELSE
        RETURN QUERY
        SELECT path, format('loses the value "%s"', value), false
          FROM jsonb_array_elements_text(old -> 'enum') WHERE NOT new -> 'enum' ? value
        UNION ALL
        SELECT below.*
          FROM jsonb_each(old -> 'properties'),
               outbox.schema_breaks(value, new -> 'properties' -> key, concat_ws('.', path, key)) AS below;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.schema_breaks IS
    'Internal. Compares two results of outbox.payload_schema(), and lists the changes that could break a consumer.';

-- It reads only its arguments. It is SECURITY DEFINER so that a grant on it needs none on outbox.schema_breaks().
CREATE OR REPLACE FUNCTION outbox.breaking_changes(old jsonb, new jsonb, path text DEFAULT NULL) RETURNS SETOF text
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT format('%s %s', member, change) FROM outbox.schema_breaks($1, $2, $3)
$$;
COMMENT ON FUNCTION outbox.breaking_changes IS 'Internal. Returns the rows of outbox.schema_breaks() as sentences.';

-- The library reads the error's CONSTRAINT: while a transaction has only dropped NOT NULL, rows without nulls can be captured.
CREATE OR REPLACE FUNCTION outbox.record_contract(tracked regclass) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    table_name CONSTANT text := tracked;
    old outbox.schema_history;
    new outbox.schema_history;
    baseline outbox.schema_history;
    own_xid CONSTANT bigint := pg_current_xact_id()::text;
    is_net_compatible boolean := false;
    level text;
    problem text;
    only_nullability boolean;
BEGIN
    SELECT prefix, contract, jsonb_object_agg(event_type, operation ORDER BY operation = 'truncate', operation), outbox.payload_schema(tracked)
      INTO new.name, level, new.event_types, new.schema FROM outbox.captured_types_of(tracked) GROUP BY 1, 2;
    -- The other rules are read only if another table has had the prefix.
    IF EXISTS (SELECT FROM outbox.schema_history WHERE source = 'rule' AND name = new.name AND target <> table_name) THEN
        SELECT target INTO problem FROM outbox.captured_types() WHERE prefix = new.name AND target <> tracked AND contract IS NOT NULL;
        IF FOUND THEN
            RAISE duplicate_object USING MESSAGE = format('table %s already has a contract for the prefix "%s"', problem, new.name),
                  HINT = 'Give each table with a contract its own "prefix".';
        END IF;
    END IF;
    SELECT * INTO old FROM outbox.schema_history WHERE (source = 'rule' AND name = new.name OR target = table_name)
     ORDER BY created_at DESC LIMIT 1;
    IF (old.schema, old.event_types) = (new.schema, new.event_types) THEN
        UPDATE outbox.schema_history SET target = table_name WHERE source = 'rule' AND name = new.name AND target <> table_name;
        RETURN;
    END IF;
    -- It is enough to be compatible with the newest version from before this transaction, so an added column can still be hidden.
    FOR baseline IN
        SELECT h.* FROM outbox.schema_history AS h,
               LATERAL (SELECT (h.xmin::text::bigint - own_xid) & 4294967295) AS x (distance)
         WHERE (source = 'rule' AND name = new.name OR target = table_name) AND level = 'compatible'
           AND CASE WHEN created_at < transaction_timestamp() OR distance >= 2147483648 THEN true
                    ELSE pg_xact_status((own_xid + distance)::text::xid8) <> 'in progress' END
         ORDER BY created_at DESC LIMIT 1
    LOOP
        is_net_compatible := new.event_types ?& ARRAY(SELECT jsonb_object_keys(baseline.event_types))
                             AND NOT EXISTS (SELECT FROM outbox.breaking_changes(baseline.schema, new.schema));
    END LOOP;
    IF level = 'compatible' AND old.version IS NOT NULL AND NOT is_net_compatible THEN
        WITH changes AS (
            SELECT *, 1 AS part FROM outbox.schema_breaks(old.schema, new.schema) WITH ORDINALITY
            UNION ALL
            SELECT 'event type ' || type, 'is removed', false, place, 2
              FROM jsonb_object_keys(old.event_types) WITH ORDINALITY AS t (type, place) WHERE NOT new.event_types ? type
        )
        -- A column is in both data and previous_attributes, and is reported once.
        SELECT string_agg(format('%s %s', member, change), '; ' ORDER BY part, ordinality),
               bool_and(becomes_nullable) INTO problem, only_nullability
          FROM changes AS c
         WHERE NOT EXISTS (SELECT FROM changes AS same
                            WHERE same.member = 'data' || substring(c.member FROM '^previous_attributes(.*)') AND same.change = c.change);
    END IF;
    IF problem IS NOT NULL THEN
        RAISE dependent_objects_still_exist USING MESSAGE = format('this change would break consumers of table %s: %s', tracked, problem),
              CONSTRAINT = CASE WHEN only_nullability THEN 'not null' ELSE 'contract' END,
              HINT = 'Once consumers are ready, set "contract" to "versioned" with outbox.alter_rule(), make the change, and set it back.';
    END IF;
    INSERT INTO outbox.schema_history
    SELECT 'rule', new.name, coalesce(max(version), 0) + 1, table_name, new.event_types, new.schema, greatest(clock_timestamp(), old.created_at + '1 us')
      FROM outbox.schema_history WHERE source = 'rule' AND name = new.name;
END
$$;
COMMENT ON FUNCTION outbox.record_contract IS
    'Internal. Adds a schema version if the payload of the table has changed, or refuses the change.';

CREATE OR REPLACE FUNCTION outbox.check_schema(schema jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_schema';
COMMENT ON FUNCTION outbox.check_schema IS
    'Internal. Raises an error if the schema is invalid, and makes sessions reload the registered schemas.';

CREATE OR REPLACE FUNCTION outbox.register_schema(event_type text, schema jsonb) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET session_replication_role = origin AS $$
DECLARE
    newest outbox.schema_history;
BEGIN
    IF coalesce(octet_length(event_type), 0) NOT BETWEEN 1 AND 255 OR jsonb_typeof(schema) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.register_schema() needs an event type of 1 to 255 bytes and a JSON object',
              HINT = 'To unregister a schema, pass SQL NULL.';
    END IF;
    PERFORM outbox.check_schema(schema);
    LOCK outbox.schema_history IN SHARE UPDATE EXCLUSIVE MODE;
    SELECT * INTO newest FROM outbox.schema_history WHERE source = 'emit' AND name = event_type ORDER BY version DESC LIMIT 1;
    IF newest.schema IS DISTINCT FROM schema THEN
        newest.version := coalesce(newest.version, 0) + 1;
        INSERT INTO outbox.schema_history VALUES ('emit', event_type, newest.version, NULL, jsonb_build_object(event_type, 'emit'), $2);
    END IF;
    RETURN newest.version;
END
$$;
COMMENT ON FUNCTION outbox.register_schema IS
    'Makes outbox.emit() validate payloads of this type; null unregisters it. Returns the version.';

CREATE OR REPLACE FUNCTION outbox.event_schema(event_type text, version integer DEFAULT NULL) RETURNS jsonb
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    schemas jsonb;
BEGIN
    -- The event of a TRUNCATE has no row.
    SELECT jsonb_agg(DISTINCT CASE operation WHEN 'truncate' THEN schema - '{if, else}'::text[] ELSE schema END) INTO schemas
      FROM (SELECT operation, outbox.payload_schema(target) FROM outbox.captured_types() AS c WHERE c.event_type = $1 AND $2 IS NULL
            UNION ALL
            SELECT event_types ->> $1, schema FROM outbox.schema_history AS h WHERE event_types ? $1 AND h.version = $2
            UNION ALL
            (SELECT source, schema FROM outbox.schema_history AS h WHERE source = 'emit' AND name = $1 AND $2 IS NULL ORDER BY h.version DESC LIMIT 1)
           ) AS found (operation, schema)
     WHERE schema IS NOT NULL;
    IF schemas IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('event type "%s" has no schema%s', $1, ' of version ' || $2),
              HINT = CASE WHEN $2 IS NULL THEN 'Use the type of a captured event, such as orders.created, or call outbox.register_schema().'
                          ELSE 'outbox.schema_history lists the versions. A rule records them only if it has a "contract".' END;
    END IF;
    RETURN outbox.any_schema_of(schemas);
END
$$;
COMMENT ON FUNCTION outbox.event_schema IS
    'Returns the JSON Schema (draft-07) of the payload: the current one, or a recorded version.';

-- The AsyncAPI document of a relay.

CREATE OR REPLACE FUNCTION outbox.tuples_in_draft_07(schema jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF strpos(schema::text, '"prefixItems": [') = 0 THEN
        RETURN schema;
    ELSIF jsonb_typeof(schema) = 'array' THEN
        RETURN (SELECT jsonb_agg(outbox.tuples_in_draft_07(value) ORDER BY ordinality) FROM jsonb_array_elements(schema) WITH ORDINALITY);
    END IF;
    RETURN (SELECT jsonb_object_agg(CASE WHEN jsonb_typeof(schema -> 'prefixItems') IS DISTINCT FROM 'array' THEN key
                                         WHEN key = 'prefixItems' THEN 'items' WHEN key = 'items' THEN 'additionalItems' ELSE key END,
                                    outbox.tuples_in_draft_07(value))
              FROM jsonb_each(schema));
END
$$;
COMMENT ON FUNCTION outbox.tuples_in_draft_07 IS
    'Internal. Rewrites prefixItems, beside which draft-07 would apply "items" to every item.';

CREATE OR REPLACE FUNCTION outbox.embed_schema(schema jsonb, pointer text) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    -- OpenAPI's discriminator is an object, which AsyncAPI refuses.
    SELECT regexp_replace(regexp_replace((outbox.tuples_in_draft_07(schema) - '{$schema, $id}'::text[])::text,
                                         '"[$]ref": "#(?=[/"])', '"$ref": "#' || pointer, 'g'),
                          '"discriminator(?=": [{]"(mapping|propertyName)")', '"x-discriminator', 'g')::jsonb
$$;
COMMENT ON FUNCTION outbox.embed_schema IS 'Internal. Adjusts the references of a schema to its place in a larger document.';

CREATE OR REPLACE FUNCTION outbox.any_schema_of(schemas jsonb) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE jsonb_array_length(schemas) WHEN 1 THEN schemas -> 0 ELSE (
        SELECT jsonb_build_object('$schema', 'http://json-schema.org/draft-07/schema#',
                                  'anyOf', jsonb_agg(outbox.embed_schema(value, '/anyOf/' || ordinality - 1) ORDER BY ordinality))
          FROM jsonb_array_elements(schemas) WITH ORDINALITY) END
$$;
COMMENT ON FUNCTION outbox.any_schema_of IS 'Internal. Combines an array of schemas into one.';

CREATE OR REPLACE FUNCTION outbox.body_schema(options jsonb, event_type text, payload jsonb) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE replace(lower(btrim(options ->> 'body')), '_', '-')
           WHEN 'payload' THEN payload
           WHEN 'cloudevents-binary' THEN payload
           WHEN 'cloudevents' THEN '{"type": "object", "required": ["specversion", "id", "source", "type", "data"]}'
                || jsonb_build_object('properties', jsonb_build_object('type', type, 'data', payload))
           WHEN 'batch' THEN jsonb_build_object('type', 'array', 'contains', envelope)
           WHEN 'celery' THEN jsonb_build_object('type', 'array', 'contains', CASE WHEN options ? 'task_keyword'
                THEN jsonb_build_object('type', 'object', 'minProperties', 1, 'additionalProperties', envelope)
                ELSE jsonb_build_object('type', 'array', 'contains', envelope) END)
           ELSE envelope END
      FROM jsonb_build_object('const', event_type) AS type,
           LATERAL (SELECT jsonb_build_object('event_type', type, 'payload', payload) || jsonb_object_agg(name, schema)
                      FROM (SELECT unnest('{version, id, event_id, initiator_type, transaction_id, created_at}'::text[]), '{"type": "string"}'::jsonb
                            UNION ALL
                            SELECT unnest('{entity_type, entity_id, workspace_id, project_id, initiator_id, schema_version}'::text[]),
                                   '{"type": ["string", "null"]}') AS f (name, schema)) AS e (fields),
           jsonb_build_object('type', 'object', 'properties', fields, 'required', ARRAY(SELECT jsonb_object_keys(fields))) AS envelope
$$;
COMMENT ON FUNCTION outbox.body_schema IS
    'Internal. Wraps the schema of a payload in that of the body which a relay with these options sends.';

CREATE OR REPLACE FUNCTION outbox.schema_or_warning(target regclass) RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN outbox.payload_schema(target);
EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception OR invalid_schema_name THEN
    RAISE WARNING 'the events of table % are not described', target USING ERRCODE = SQLSTATE,
          DETAIL = format('Its rule does not compile (SQLSTATE %s).', SQLSTATE),
          HINT = 'outbox.alter_rule() shows the error to the table''s owner.';
    RETURN '{"type": "object", "description": "The rule of this table is broken."}';
END
$$;
COMMENT ON FUNCTION outbox.schema_or_warning IS
    'Internal. Returns outbox.payload_schema(), or a schema of any object if the rule is broken.';

CREATE OR REPLACE FUNCTION outbox.may_publish(relay_id integer, event_type text, entity_type text) RETURNS boolean
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_may_publish';
COMMENT ON FUNCTION outbox.may_publish IS
    'Internal. Whether some events of this type can pass the filter of the relay. A null entity_type is unknown.';

CREATE OR REPLACE FUNCTION outbox.routing_key_of(relay_id integer) RETURNS text
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_routing_key_of';
COMMENT ON FUNCTION outbox.routing_key_of IS 'Internal. Returns the template of the relay''s routing key, or its default.';

CREATE OR REPLACE FUNCTION outbox.asyncapi(relay text DEFAULT 'default') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH destination AS MATERIALIZED (
        -- Only a broker has addresses. Each webhook chooses its own body.
        SELECT id, CASE WHEN kind = 'broker' THEN outbox.routing_key_of(id) END AS template,
               CASE kind WHEN 'webhooks' THEN ARRAY(SELECT DISTINCT jsonb_build_object('body', lower(btrim(w.options ->> 'body')), 'transform', w.options -> 'transform')
                                                  FROM outbox.webhook AS w)
                         ELSE ARRAY[coalesce(options, '{}')] END AS formats
          FROM outbox.find_relay(asyncapi.relay) AS id LEFT JOIN outbox.relay ON relay_id = id, outbox.relay_kind(coalesce(options, '{}')) AS kind
    ), captured AS MATERIALIZED (
        SELECT c.* FROM outbox.captured_types() AS c, destination WHERE outbox.may_publish(id, event_type, entity)
    ), tables AS MATERIALIZED (
        SELECT target, outbox.schema_or_warning(target) AS schema FROM captured GROUP BY target
    ), sources AS (
        -- The event of a TRUNCATE has no row.
        SELECT event_type, entity, CASE operation WHEN 'truncate' THEN schema - '{if, else}'::text[] ELSE schema END AS schema
          FROM captured JOIN tables USING (target)
         UNION ALL
        SELECT name, NULL, schema
          FROM (SELECT DISTINCT ON (name) * FROM outbox.schema_history WHERE source = 'emit' ORDER BY name, version DESC) AS newest, destination
         WHERE schema IS NOT NULL AND outbox.may_publish(id, name, NULL)
    ), types AS (
        SELECT event_type, outbox.any_schema_of(jsonb_agg(DISTINCT schema)) AS schema,
               regexp_replace(event_type, '[^a-zA-Z0-9._-].*', '_' || left(encode(sha256(textsend(event_type)), 'hex'), 8)) AS key,
               CASE WHEN min(address) = max(address) AND min(address) !~ '[{}?#]' THEN min(address) END AS address
          FROM sources, destination,
               replace(replace(template, '{entity_type}', coalesce(entity, '{}')), '{event_type}', event_type) AS address
         GROUP BY event_type
    ), messages AS (
        SELECT types.*, jsonb_strip_nulls(jsonb_build_object('name', event_type, 'contentType', content_type))
                        || jsonb_build_object('payload', CASE WHEN bodies -> 1 IS NULL THEN coalesce(bodies -> 0, '{}')
                                                              ELSE jsonb_build_object('anyOf', bodies) END) AS message
          FROM types, destination, LATERAL (
               -- A transform can return anything.
               SELECT jsonb_agg(DISTINCT CASE WHEN options ->> 'transform' IS NOT NULL THEN '{}'
                                              ELSE outbox.body_schema(options, event_type, jsonb_build_object('$ref', '#/components/schemas/' || key)) END),
                      coalesce(min((SELECT value FROM jsonb_each_text(options -> 'header_templates') AS h WHERE lower(h.key) = 'content-type')),
                               CASE WHEN every(lower(btrim(options ->> 'body')) IS NOT DISTINCT FROM 'cloudevents') THEN 'application/cloudevents+json' END)
                 FROM unnest(formats) AS options) AS b (bodies, content_type)
    ), parts AS (
        SELECT coalesce(jsonb_object_agg(key, jsonb_build_object('address', address, 'messages', jsonb_build_object(key, message))), '{}') AS channels,
               coalesce(jsonb_object_agg(key, jsonb_build_object('action', 'send', 'channel', jsonb_build_object('$ref', '#/channels/' || key))),
                        '{}') AS operations,
               coalesce(jsonb_object_agg(key, outbox.embed_schema(schema, '/components/schemas/' || key)), '{}') AS schemas
          FROM messages
    )
    SELECT jsonb_build_object(
               'asyncapi', '3.0.0', 'defaultContentType', 'application/json',
               'info', jsonb_build_object('title', format('Events of relay %s', relay),
                                          'version', left(encode(sha256(textsend(parts::text)), 'hex'), 12)),
               'channels', channels, 'operations', operations, 'components', jsonb_build_object('schemas', schemas))
      FROM parts WHERE outbox.find_relay(relay) IS NOT NULL
$$;
COMMENT ON FUNCTION outbox.asyncapi IS
    'Returns an AsyncAPI 3 document of the captured and registered event types that a relay publishes.';

-- Relays and their lanes.

CREATE OR REPLACE FUNCTION outbox.check_server_options(options text[], catalog oid) RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_server_options';
COMMENT ON FUNCTION outbox.check_server_options IS
    'Internal. Validator of the foreign data wrapper outbox_relay. Errors: invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.guard_handler_role() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_guard_handler_role';
COMMENT ON FUNCTION outbox.guard_handler_role IS
    'Internal. Trigger function: raises insufficient_privilege unless the current user can SET ROLE to the role of the handler.';

-- The library has to serve older catalogs too, and uses is_kind() in src/relay/store/relay_table.cpp instead.
CREATE OR REPLACE FUNCTION outbox.relay_kind(options jsonb) RETURNS text
    LANGUAGE sql IMMUTABLE STRICT
    RETURN CASE WHEN options ? 'handler' THEN 'handler' WHEN options ? 'webhooks' THEN 'webhooks'
                WHEN options ? 'consumer' THEN 'consumer' ELSE 'broker' END;
COMMENT ON FUNCTION outbox.relay_kind IS
    'Internal. Returns the kind of the relay that has these options: broker, handler, webhooks or consumer.';

-- A relay that needs outbox_relay.amqp_url does not count as another destination, because it cannot deliver either.
CREATE OR REPLACE FUNCTION outbox.is_dormant(relay_id integer) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.relay AS r WHERE r.relay_id = $1 AND unused AND options = '{}' AND NOT paused)
       AND EXISTS (SELECT FROM outbox.relay WHERE options ?| '{handler, webhooks, server, consumer}')
$$;
COMMENT ON FUNCTION outbox.is_dormant IS
    'Internal. Whether the relay is an unused "default" beside another destination. It then has no worker and holds no events '
    'in the log.';

CREATE OR REPLACE FUNCTION outbox.find_relay(relay text) RETURNS integer
    LANGUAGE c STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_find_relay';
COMMENT ON FUNCTION outbox.find_relay IS 'Internal. The relay_id of a relay. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.create_relay(name text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_relay';
COMMENT ON FUNCTION outbox.create_relay IS
    'Creates a relay and returns its options. It starts at commit, with the event that the option start selects: now (the '
    'default), beginning or a timestamp. Errors: duplicate_object, invalid_name, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.alter_relay(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_relay';
COMMENT ON FUNCTION outbox.alter_relay IS
    'Changes the given options of a relay at commit; null resets one. Returns all options that are set. Errors: '
    'undefined_object, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.drop_relay(name text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_drop_relay';
COMMENT ON FUNCTION outbox.drop_relay IS
    'Removes a relay and its position at commit. The events stay in the log. Errors: undefined_object, object_in_use if it has '
    'parked or dead events.';

CREATE OR REPLACE FUNCTION outbox.pause(name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_pause';
COMMENT ON FUNCTION outbox.pause IS
    'Older form of outbox.pause_destination(). Pauses a relay at commit. Its lanes wait for outstanding confirms and exit, and '
    'events wait in the log. outbox.stats() shows who paused it, when and why. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.resume(name text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_resume';
COMMENT ON FUNCTION outbox.resume IS
    'Older form of outbox.resume_destination(). Resumes a relay that was paused manually or by a restore. outbox.relay records '
    'who resumed it and when. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.declare_queue(relay text, queue text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_declare_queue';
COMMENT ON FUNCTION outbox.declare_queue IS
    'Declares a durable queue and its dead-letter queue on the relay''s broker. Takes effect immediately and is idempotent. See '
    'docs/reference/functions.md.';

CREATE OR REPLACE FUNCTION outbox.reclaim(older_than interval DEFAULT '5 minutes', relay text DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reclaim';
COMMENT ON FUNCTION outbox.reclaim IS
    'Makes lanes with a claim older than older_than reconnect and reread their unsettled events. A null relay means all. '
    'Returns the number of their claimed events. Errors: undefined_object, null_value_not_allowed.';

CREATE OR REPLACE FUNCTION outbox.lane_of(
    relay_id       integer,
    id             bigint,
    event_type     text,
    entity_type    text,
    entity_id      text,
    ordering_key   text,
    initiator_type text
) RETURNS smallint
    LANGUAGE c STABLE PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_lane_of';
COMMENT ON FUNCTION outbox.lane_of IS
    'Internal. Returns the lane of the relay that delivers such an event. Null if the relay''s filter rejects the event, or if '
    'the relay does not exist.';

CREATE OR REPLACE FUNCTION outbox.lane_of_key(
    lanes          integer,
    id             bigint,
    entity_type    text,
    entity_id      text,
    ordering_key   text
) RETURNS smallint
    LANGUAGE c IMMUTABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lane_of_key';
COMMENT ON FUNCTION outbox.lane_of_key IS
    'Internal. Returns the lane that delivers such an event, given the number of lanes. It applies no filter.';

CREATE OR REPLACE FUNCTION outbox.unsettled(
    relay          text,
    committed_in   pg_snapshot,
    most           integer DEFAULT 10000,
    OUT event_type text,
    OUT events     bigint
) RETURNS SETOF record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    SET enable_seqscan = off SET enable_bitmapscan = off
    AS 'MODULE_PATHNAME', 'outbox_unsettled';
COMMENT ON FUNCTION outbox.unsettled IS
    'Internal. Counts, by event type, the events in the snapshot that the relay has not settled. It stops counting at the given '
    'limit. Used by outbox.drain_destination().';

-- Without a SET clause: a procedure that has one cannot end its transactions.
CREATE OR REPLACE PROCEDURE outbox.drain(relay text, timeout interval DEFAULT '1 minute')
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_drain';
COMMENT ON PROCEDURE outbox.drain IS
    'Older form of outbox.drain_destination(). Waits until the relay has settled every event that was committed before the '
    'call. Parked and dead events count as settled. It holds no snapshot while it waits. Errors: '
    'object_not_in_prerequisite_state on timeout, active_sql_transaction inside a transaction block or function, '
    'undefined_object, null_value_not_allowed.';

-- The parked and dead events of relays.

CREATE OR REPLACE VIEW outbox.blocked_keys AS
    SELECT r.name AS relay,
           head.entity_type,
           coalesce(head.ordering_key, head.entity_id) AS ordering_key,
           head.id,
           head.state,
           head.reason,
           head.since,
           k.waiting,
           head.next_attempt_at,
           head.last_error
      FROM (SELECT relay_id, min(id) AS id, count(*) - 1 AS waiting
              FROM outbox.parked
             WHERE key_hash IS NOT NULL AND (state = 'parked' OR blocking)
             GROUP BY relay_id, key_hash) AS k
      JOIN outbox.parked AS head USING (relay_id, id)
      JOIN outbox.relay AS r USING (relay_id);
COMMENT ON VIEW outbox.blocked_keys IS
    'The ordering keys that wait for a parked event, or for a dead one that blocks. Each row has the blocking event and the '
    'number of events behind it.';

CREATE OR REPLACE FUNCTION outbox.retry(relay text) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_retry';
COMMENT ON FUNCTION outbox.retry IS
    'Older form of outbox.retry_now(). Makes the parked events of a relay due now. For each unroutable routing key, one event '
    'is tried first. Returns their number, excluding events that wait behind another. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.redrive(relay text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_redrive';
COMMENT ON FUNCTION outbox.redrive IS
    'Older form of outbox.resend(). Resends one dead event of a relay, or all except skipped ones, with fresh attempts. Returns '
    'their number. Errors: undefined_object, object_not_in_prerequisite_state if the event is not dead, or if it was skipped '
    'and the relay has not passed it in the log.';

CREATE OR REPLACE FUNCTION outbox.discard(relay text, id bigint DEFAULT NULL, reason text DEFAULT NULL, older_than interval DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_discard';
COMMENT ON FUNCTION outbox.discard IS
    'Older form of outbox.discard_dead(). Deletes all dead events of a relay, or the parked or dead event with that id. '
    'older_than selects events that have been in their state for longer. Logs the caller and reason, and returns their number. '
    'Errors: undefined_object, object_not_in_prerequisite_state if there is no such event, or if it was skipped and the relay '
    'has not passed it in the log.';

CREATE OR REPLACE FUNCTION outbox.skip(relay text, id bigint, reason text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_skip';
COMMENT ON FUNCTION outbox.skip IS
    'Older form of outbox.skip_event(). Marks a pending or parked event as dead, and releases its key. A message that is '
    'already in flight may still arrive. Errors: undefined_object, null_value_not_allowed, object_not_in_prerequisite_state if '
    'the event is already delivered or dead.';

-- A new argument of outbox.drop_relay() would make grants by its name ambiguous.
CREATE OR REPLACE FUNCTION outbox.force_drop_relay(name text) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    deleted bigint;
BEGIN
    IF name IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'name must not be null', HINT = 'outbox.destinations lists the relays.';
    END IF;
    -- This call is made for its locks: until the commit, no lane can park another event.
    PERFORM outbox.retry(name);
    DELETE FROM outbox.parked AS p USING outbox.relay AS r WHERE p.relay_id = r.relay_id AND r.name = $1;
    GET DIAGNOSTICS deleted = ROW_COUNT;
    PERFORM outbox.drop_relay(name);
    RAISE LOG 'outbox_relay: relay "%" was dropped with % parked or dead events by %', name, deleted, session_user;
    RETURN deleted;
END
$$;
COMMENT ON FUNCTION outbox.force_drop_relay IS
    'Removes a relay, and deletes its parked and dead events. Logs the caller, and returns their number. Errors: '
    'undefined_object, null_value_not_allowed.';

-- The state of each event at a relay.

CREATE OR REPLACE FUNCTION outbox.state_of(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS text
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_state_of';
COMMENT ON FUNCTION outbox.state_of IS
    'Internal. Returns the state of an event at its lane: unclaimed, claimed or processed, which includes parked and dead '
    'events. Null if the event is from before the relay''s start.';

CREATE OR REPLACE FUNCTION outbox.claimed_at(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS timestamptz
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_claimed_at';
COMMENT ON FUNCTION outbox.claimed_at IS 'Internal. Returns when the lane claimed the event. Null unless it is claimed now.';

CREATE OR REPLACE FUNCTION outbox.claim_count(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS integer
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_claim_count';
COMMENT ON FUNCTION outbox.claim_count IS
    'Internal. Returns how often the lane has claimed the event. A lost connection or outbox.reclaim() adds one. Null unless it '
    'is claimed now.';

CREATE OR REPLACE FUNCTION outbox.processed_at(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS timestamptz
    LANGUAGE c STABLE STRICT PARALLEL SAFE COST 1000
    AS 'MODULE_PATHNAME', 'outbox_processed_at';
COMMENT ON FUNCTION outbox.processed_at IS
    'Internal. Returns when the lane recorded the event as settled. Null if it has not, or if that record is truncated.';

-- The query has one row for each event and no join, so that the log's indexes can answer WHERE id and ORDER BY id.
CREATE OR REPLACE FUNCTION outbox.events(relay text) RETURNS TABLE (
    id              bigint,
    event_id        uuid,
    event_type      text,
    entity_type     text,
    entity_id       text,
    payload         json,
    workspace_id    text,
    project_id      text,
    initiator_id    text,
    initiator_type  text,
    created_at      timestamptz,
    claimed_at      timestamptz,
    processed_at    timestamptz,
    claim_count     integer,
    state           text
)
    LANGUAGE sql STABLE PARALLEL SAFE
BEGIN ATOMIC
    SELECT e.id, e.event_id, e.event_type, e.entity_type, e.entity_id, e.payload, e.workspace_id, e.project_id,
           e.initiator_id, e.initiator_type, e.created_at, e.claimed_at, e.processed_at, e.claim_count, e.state
      FROM (SELECT l.id, l.event_id, l.event_type, l.entity_type, l.entity_id, l.payload, l.workspace_id, l.project_id,
                   l.initiator_id, l.initiator_type, l.created_at,
                   outbox.claimed_at(l.relay_id, l.lane, l.id, l.xid) AS claimed_at,
                   outbox.processed_at(l.relay_id, l.lane, l.id, l.xid) AS processed_at,
                   outbox.claim_count(l.relay_id, l.lane, l.id, l.xid) AS claim_count,
                   CASE WHEN NOT EXISTS (SELECT FROM outbox.parked AS p WHERE p.relay_id = l.relay_id AND p.id = l.id)
                        THEN outbox.state_of(l.relay_id, l.lane, l.id, l.xid) END AS state
              FROM (SELECT r.*, outbox.lane_of(r.relay_id, r.id, r.event_type, r.entity_type, r.entity_id,
                                               r.ordering_key, r.initiator_type) AS lane
                      FROM (SELECT *, (SELECT outbox.find_relay(events.relay)) AS relay_id FROM outbox.event) AS r) AS l
            UNION ALL
            SELECT p.id, p.event_id, p.event_type, p.entity_type, p.entity_id, p.payload, p.workspace_id, p.project_id,
                   p.initiator_id, p.initiator_type, p.created_at, p.parked_at, NULL, p.attempts,
                   CASE p.relay_id WHEN (SELECT outbox.find_relay(events.relay)) THEN p.state END
              FROM outbox.parked AS p) AS e
     WHERE e.state IS NOT NULL;
END;
COMMENT ON FUNCTION outbox.events IS
    'Returns the columns of the view outbox.outbox for any relay. It has the events since the relay''s start that pass its '
    'filter. Errors: undefined_object.';

CREATE OR REPLACE VIEW outbox.outbox AS SELECT * FROM outbox.events('default');
COMMENT ON VIEW outbox.outbox IS
    'The events of the log with their state at the relay "default", in the form of a classic outbox table.';
COMMENT ON COLUMN outbox.outbox.claimed_at IS
    'When the relay claimed the event, or when it parked a parked or dead one. Null in other states.';
COMMENT ON COLUMN outbox.outbox.processed_at IS
    'When the relay recorded the event as delivered or discarded. If the event was parked before that, when it was parked. Null '
    'in other states, and once that record is truncated.';
COMMENT ON COLUMN outbox.outbox.claim_count IS
    'How often a claimed event has been claimed, or how often a parked or dead one was refused. Null in other states.';
COMMENT ON COLUMN outbox.outbox.state IS
    'unclaimed: waiting in the log. claimed: read by the relay. processed: delivered or discarded. parked: waiting for a retry. '
    'dead: waiting to be resent or discarded.';

CREATE OR REPLACE FUNCTION outbox.trace(
    event_id            uuid,
    OUT relay           text,
    OUT lane            smallint,
    OUT state           text,
    OUT since           timestamptz,
    OUT detail          text,
    OUT attempts        integer,
    OUT next_attempt_at timestamptz,
    OUT last_error      text,
    OUT claimed_at      timestamptz,
    OUT processed_at    timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET datestyle = 'ISO'
    AS 'MODULE_PATHNAME', 'outbox_trace';
COMMENT ON FUNCTION outbox.trace IS
    'Returns the state of an event at each relay, and what it waits for. The relay is null if none has the event, which is then '
    'uncommitted, unknown or gone from the log.';

CREATE OR REPLACE FUNCTION outbox.verify(
    relay          text,
    since          timestamptz DEFAULT NULL,
    until          timestamptz DEFAULT NULL,
    OUT event_type text,
    OUT captured   bigint,
    OUT settled    bigint,
    OUT pending    bigint,
    OUT parked     bigint,
    OUT dead       bigint,
    OUT problem    text
) RETURNS SETOF record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_verify';
COMMENT ON FUNCTION outbox.verify IS
    'Checks for each event type that captured = settled + pending + parked + dead, in whole minutes between since and until. '
    'problem is null if the counts agree. Errors: undefined_object, null_value_not_allowed.';

-- Relays whose events are fetched by the application. Each function checks the relay's option "consumer" itself.

CREATE OR REPLACE FUNCTION outbox.receive(relay text, max_events integer DEFAULT 100, wait interval DEFAULT '0')
    RETURNS SETOF outbox.event
    LANGUAGE c ROWS 100 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_receive';
COMMENT ON FUNCTION outbox.receive IS
    'Returns the next events of one free lane, which this transaction then holds. They come again unless it acknowledges '
    'them and commits. Errors: undefined_object, wrong_object_type, insufficient_privilege, invalid_parameter_value, '
    'invalid_transaction_state outside READ COMMITTED, object_not_in_prerequisite_state if the last batch has not ended.';

CREATE OR REPLACE FUNCTION outbox.ack_events(relay text, event_ids uuid[], failed uuid DEFAULT NULL, error text DEFAULT NULL)
    RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ack_events';
COMMENT ON FUNCTION outbox.ack_events IS
    'Ends the batch, acknowledges these events, and returns their number. The failed event is parked for a retry, and the others '
    'come again. An error without a failed event postpones them. It takes effect at commit. Errors: '
    'object_not_in_prerequisite_state if this transaction has no open batch, undefined_object for an event that is not in it, '
    'invalid_parameter_value if an event overtakes an earlier one of its key, program_limit_exceeded.';

CREATE OR REPLACE FUNCTION outbox.ack(relay text) RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ack';
COMMENT ON FUNCTION outbox.ack IS
    'Acknowledges the whole batch, including events that the client has not seen, and returns their number. Prefer '
    'outbox.ack_events(). Errors: object_not_in_prerequisite_state if this transaction has no open batch.';

CREATE OR REPLACE FUNCTION outbox.nack(relay text, event_id uuid, error text) RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_nack';
COMMENT ON FUNCTION outbox.nack IS
    'Ends the batch at an event that has failed, and parks that event for a retry. Acknowledges the events before it, and '
    'returns their number. Those after it come again. Prefer outbox.ack_events(), which acknowledges only what it names. '
    'Errors: those of outbox.ack(), and undefined_object.';

-- What all kinds of destination have in common.

-- This is the one place in SQL that decides whether a destination is paused or restored. Either keeps it from working until it
-- is resumed. Each branch must stay a plain scan with exactly these types: only then does the planner drop the other kinds, and
-- use an index for a join on id. The name of a pull has its schema only under the fixed search_path of our functions.
CREATE OR REPLACE VIEW outbox.destination_state AS
    SELECT kind, id, name, options, paused_at IS NOT NULL AS paused, paused_at, pause_reason, d.log_id <> here.log_id AS restored
      FROM (SELECT 'relay'::text, relay_id::bigint, name, options,
                   CASE WHEN paused THEN paused_at END, CASE WHEN paused THEN pause_reason END, log_id
              FROM outbox.relay     -- it remembers a pause that has ended
            UNION ALL
            SELECT 'webhook'::text, webhook_id, name, options, paused_at, pause_reason, log_id FROM outbox.webhook
            UNION ALL
            SELECT 'inbox'::text, inbox_id::bigint, name, options, paused_at, pause_reason, log_id FROM outbox.inbox
            UNION ALL
            SELECT 'pull'::text, pull_id::bigint, target::text, options, paused_at, pause_reason, log_id FROM outbox.pull
           ) AS d (kind, id, name, options, paused_at, pause_reason, log_id)
     CROSS JOIN (SELECT log_id FROM outbox.installation LIMIT 1) AS here;   -- the limit tells the planner that it has one row
COMMENT ON VIEW outbox.destination_state IS
    'Internal. Each relay, webhook, inbox and pull, whether a user has paused it, and whether it was restored or copied from '
    'another database. The options of a webhook can contain secrets.';

-- Webhooks.

CREATE OR REPLACE FUNCTION outbox.check_webhook(name text, url text, options jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_webhook';
COMMENT ON FUNCTION outbox.check_webhook IS 'Internal. Raises an error unless these make a valid webhook.';

-- Standard Webhooks libraries decode a secret that starts with "whsec_". Any other secret is its own key.
CREATE OR REPLACE FUNCTION outbox.webhook_key(secret jsonb) RETURNS bytea
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given CONSTANT text := secret #>> '{}';
    digits CONSTANT text := substring(given FROM '^whsec_([A-Za-z0-9+/]+)={0,2}$');
    key CONSTANT bytea := CASE WHEN length(digits) % 4 <> 1 THEN decode(rpad(digits, (length(digits) + 3) / 4 * 4, '='), 'base64')
                               ELSE convert_to(given, 'UTF8') END;
BEGIN
    IF jsonb_typeof(secret) <> 'string' OR length(key) NOT BETWEEN 1 AND 1024 OR given ~ '[\x01-\x1f\x7f]' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'invalid secret',
              HINT = 'Use a string of 1 to 1024 bytes without line breaks. outbox.rotate_webhook_secret() generates one.';
    END IF;
    IF given ~ '^["'' ]|["'' ]$' THEN
        RAISE WARNING 'the secret begins or ends with a space or a quote, which is part of it'
              USING HINT = 'If it was copied by mistake, give the secret again.';
    END IF;
    RETURN key;
END
$$;
COMMENT ON FUNCTION outbox.webhook_key IS 'Internal. Checks an imported secret, and returns its key for Standard Webhooks.';

CREATE OR REPLACE FUNCTION outbox.passes_webhook_filter(options jsonb, event_type text, entity_type text, initiator_type text) RETURNS boolean
    LANGUAGE c STABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_passes_webhook_filter';
COMMENT ON FUNCTION outbox.passes_webhook_filter IS
    'Internal. Whether the filter patterns in the options of a webhook let such an event through.';

-- Another table counts as truncated too if it is empty, and this transaction has locked it so that it stays empty.
CREATE OR REPLACE FUNCTION outbox.is_partial_truncation(truncated oid, event_type text, entity_type text, initiator_type text) RETURNS boolean
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    PERFORM FROM outbox.webhook WHERE (options ->> 'mirror')::boolean AND outbox.passes_webhook_filter(options, $2, $3, $4) LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        WITH others AS MATERIALIZED (SELECT target FROM outbox.rules JOIN pg_class ON oid = target
                                      WHERE target <> truncated AND coalesce(rule ->> 'entity', relname::text) = $3)
        SELECT FROM others
         WHERE CASE WHEN target IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
                    THEN pg_relation_size(target) > 0 OR EXISTS (SELECT FROM pg_partition_tree(target) WHERE pg_relation_size(relid) > 0)
                    ELSE true END);
END
$$;
COMMENT ON FUNCTION outbox.is_partial_truncation IS
    'Internal. Whether a mirror subscribes to the event of this TRUNCATE, while another table of its entity type may have rows.';

-- The library has the same default, in src/relay/webhook/webhook_options.hpp.
CREATE OR REPLACE FUNCTION outbox.half_max_backlog(options jsonb) RETURNS numeric
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((options ->> 'max_backlog')::numeric, 100000) / 2
$$;
COMMENT ON FUNCTION outbox.half_max_backlog IS
    'Internal. Returns the backlog above which outbox.health() warns of a webhook.';

CREATE OR REPLACE FUNCTION outbox.is_critical(options jsonb) RETURNS boolean
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((options ->> 'critical')::boolean, options ->> 'workspace_id' IS NULL AND options ->> 'project_id' IS NULL)
$$;
COMMENT ON FUNCTION outbox.is_critical IS 'Internal. Returns the option "critical" of a webhook, whose default is that it has no tenant.';

-- A tenant's endpoint must not be able to fill the disk, and neither must a dead one. A short failure or pause does not count, or
-- one lost request could cost all events beyond the retention before outbox.health() has warned.
CREATE OR REPLACE FUNCTION outbox.holds_log(options jsonb, state text, since timestamptz) RETURNS boolean
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.is_critical(options)
       AND (state = 'active' OR since > clock_timestamp() - least(current_setting('outbox_relay.retention')::interval, '5 minutes'))
$$;
COMMENT ON FUNCTION outbox.holds_log IS
    'Internal. Whether the log keeps the deferred events of a row of outbox.webhooks beyond its retention.';

CREATE OR REPLACE FUNCTION outbox.has_pending_since(webhook_id bigint, queued_by timestamptz) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead AND queued_at < $2)
        OR coalesce((SELECT queued_at < $2 FROM outbox.webhook_deferred WHERE webhook_id = $1 ORDER BY page LIMIT 1), false)
$$;
COMMENT ON FUNCTION outbox.has_pending_since IS 'Internal. Whether a pending event of the webhook was queued or deferred before that time.';

CREATE OR REPLACE FUNCTION outbox.start_webhooks() RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_start_webhooks';
COMMENT ON FUNCTION outbox.start_webhooks IS
    'Internal. Creates the relay for webhooks, or resumes it after a restore. Returns an unused webhook_id.';

CREATE OR REPLACE FUNCTION outbox.lock_webhook(name text, retry boolean DEFAULT false) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target bigint := (SELECT webhook_id FROM outbox.webhook AS w WHERE w.name = $1 FOR UPDATE);
BEGIN
    IF target IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('webhook "%s" does not exist', name), HINT = 'outbox.webhooks lists the webhooks.';
    END IF;
    INSERT INTO outbox.webhook_change VALUES (target, retry);
    PERFORM outbox.wake_workers();
    RETURN target;
END
$$;
COMMENT ON FUNCTION outbox.lock_webhook IS
    'Internal. Returns the webhook_id, and makes the worker reload the webhook after the commit.';

-- This function and alter_webhook() must know their caller, so they are not SECURITY DEFINER. They become the owner to
-- write the tables.
CREATE OR REPLACE FUNCTION outbox.create_webhook(name text, url text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_webhook';
COMMENT ON FUNCTION outbox.create_webhook IS
    'Sends new events to the URL. Returns the name and the signing secret. Errors: duplicate_object, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.alter_webhook(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_webhook';
COMMENT ON FUNCTION outbox.alter_webhook IS
    'Changes the given options, "url" or "secret"; null resets an option. Returns the options without headers and auth.';

CREATE OR REPLACE FUNCTION outbox.drop_webhook(name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target bigint := outbox.lock_webhook(name);
BEGIN
    DELETE FROM outbox.webhook WHERE webhook_id = target;
    IF EXISTS (SELECT FROM outbox.webhook) OR current_setting('transaction_isolation') <> 'read committed' THEN
        RETURN;
    END IF;
    -- The last webhook takes the worker with it, unless another is being created.
    LOCK outbox.webhook IN SHARE MODE;
    IF NOT EXISTS (SELECT FROM outbox.webhook) THEN
        PERFORM outbox.drop_relay(r.name) FROM outbox.relay AS r WHERE outbox.relay_kind(options) = 'webhooks';
        DELETE FROM outbox.webhook_delivery;
        DELETE FROM outbox.webhook_deferred;
        DELETE FROM outbox.webhook_state;
        DELETE FROM outbox.webhook_attempt;
        DELETE FROM outbox.webhook_change;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.drop_webhook IS 'Removes a webhook with its pending and dead deliveries.';

CREATE OR REPLACE FUNCTION outbox.pause_webhook(name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    UPDATE outbox.webhook SET paused_at = clock_timestamp(), pause_reason = $2 WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.pause_webhook IS
    'Older form of outbox.pause_destination(). Stops sending. Deliveries collect up to max_backlog, and further events wait in '
    'the log.';

CREATE OR REPLACE FUNCTION outbox.resume_webhook(name text) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1, retry => true), outbox.start_webhooks();
    UPDATE outbox.webhook SET paused_at = NULL, pause_reason = NULL, log_id = (SELECT log_id FROM outbox.installation) WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.resume_webhook IS
    'Older form of outbox.resume_destination(). Resumes a paused, restored or disabled webhook, and retries its backlog now.';

CREATE OR REPLACE FUNCTION outbox.rotate_webhook_secret(name text, overlap interval DEFAULT '1 day') RETURNS jsonb
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_webhook($1);
    UPDATE outbox.webhook
       SET secret = DEFAULT, secret_text = NULL, old_secret = secret, old_secret_until = clock_timestamp() + least(greatest($2, '0'), '1 year')
     WHERE name = $1
    RETURNING jsonb_build_object('name', name, 'secret', 'whsec_' || encode(secret, 'base64'));
$$;
COMMENT ON FUNCTION outbox.rotate_webhook_secret IS
    'Returns a new secret. During the overlap, requests are also signed with the previous one.';

CREATE OR REPLACE FUNCTION outbox.ping_webhook(name text) RETURNS uuid
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ping_webhook';
COMMENT ON FUNCTION outbox.ping_webhook IS 'Sends a test event to this webhook only. Returns its message_id.';

-- The worker schedules the oldest delivery of each key when it reloads. With its old queued_at, a delivery would overtake the
-- backlog of all keys, and outbox.health() would report it as late. A dead TRUNCATE has let later rows pass, which it
-- must not remove.
CREATE OR REPLACE FUNCTION outbox.revive_deliveries(webhook_id bigint, event_id uuid) RETURNS bigint
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH revived AS (
        UPDATE outbox.webhook_delivery AS d
           SET dead = false, skipped = false, queued_at = now(), attempts = 0, first_failed_at = NULL, last_error = NULL, envelope = NULL,
               effect = CASE effect WHEN 'truncate' THEN 'partial truncate' ELSE effect END,
               body = CASE WHEN w.options ? 'transform' THEN coalesce(envelope, body) ELSE body END,
               awaits_transform = awaits_transform OR w.options ? 'transform' AND envelope IS NOT NULL
          FROM outbox.webhook AS w
         WHERE w.webhook_id = $1 AND d.webhook_id = $1 AND dead AND CASE WHEN $2 IS NULL THEN NOT skipped ELSE $2 IN (message_id, d.event_id) END
        RETURNING 1)
    SELECT count(*) FROM revived
$$;
COMMENT ON FUNCTION outbox.revive_deliveries IS
    'Internal. Makes the dead deliveries of an event pending, or with null all but skipped ones. A transform then runs again.';

CREATE OR REPLACE FUNCTION outbox.discard_deliveries(webhook_id bigint, event_id uuid, died_before timestamptz, job_id bigint) RETURNS bigint
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH gone AS (DELETE FROM outbox.webhook_delivery AS d
                   WHERE d.webhook_id = $1 AND dead AND died_at < $3 AND ($2 IS NULL OR $2 IN (message_id, d.event_id))
                     AND ($4 IS NULL OR d.job_id = $4)
                  RETURNING coalesce(d.event_id, message_id) AS event_id)
    SELECT outbox.record_undelivered($1, 'discarded', array_agg(outbox.event_number(event_id))) FROM gone
$$;
COMMENT ON FUNCTION outbox.discard_deliveries IS
    'Internal. Deletes dead deliveries of a webhook, records them for traces, and returns their number. A null event or job means any.';

CREATE OR REPLACE FUNCTION outbox.redrive_webhook(name text) RETURNS bigint
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.revive_deliveries(outbox.lock_webhook($1, retry => true), NULL);
$$;
COMMENT ON FUNCTION outbox.redrive_webhook IS
    'Older form of outbox.resend(). Resends the dead deliveries of a webhook and retries its backlog now. Returns the number of '
    'dead ones.';

CREATE OR REPLACE FUNCTION outbox.discard_webhook(name text) RETURNS bigint
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.discard_deliveries(outbox.lock_webhook($1), NULL, 'infinity', NULL);
$$;
COMMENT ON FUNCTION outbox.discard_webhook IS
    'Older form of outbox.discard_dead(). Deletes the dead deliveries of a webhook. Returns their number.';

-- A URL can have secrets anywhere but in its host. With a volatile function such as clock_timestamp(), every join with this
-- view would compute all of its rows.
CREATE OR REPLACE VIEW outbox.webhooks AS
    SELECT w.id AS webhook_id, w.name, substring(url FROM '://(?:[^/?#]*@)?([^/?#]*)') AS host,
           w.options ->> 'workspace_id' AS workspace_id, w.options ->> 'project_id' AS project_id,
           w.options - 'headers' AS options,
           CASE WHEN w.paused OR only_restored THEN 'paused'
                WHEN w.id IN (SELECT webhook_id FROM outbox.webhook_change WHERE retry) THEN 'active'
                WHEN s.disabled_at IS NOT NULL THEN 'disabled'
                WHEN s.failing_since IS NOT NULL THEN 'failing'
                ELSE 'active' END AS state,
           coalesce(w.paused_at, s.disabled_at, s.failing_since) AS since,
           CASE WHEN only_restored THEN 'restored or copied' ELSE w.pause_reason END AS pause_reason,
           CASE WHEN s.not_before > statement_timestamp() THEN s.not_before END AS backoff_until,
           coalesce(s.backlog + s.deferred, 0) AS backlog, coalesce(s.dead, 0) AS dead, coalesce(s.delivered, 0) AS delivered,
           coalesce(s.failed, 0) AS failed, coalesce(s.dropped, 0) AS dropped, s.dropped_at,
           (SELECT error FROM outbox.webhook_attempt AS a
             WHERE a.webhook_id = w.id AND error IS NOT NULL ORDER BY finished_at DESC LIMIT 1) AS last_error,
           coalesce(s.filtered, 0) AS filtered, coalesce(s.deferred, 0) AS deferred,
           (SELECT max(finished_at) FROM outbox.webhook_attempt AS a WHERE a.webhook_id = w.id AND error IS NOT NULL) AS last_error_at,
           coalesce(s.replaced, 0) AS replaced
      FROM outbox.destination_state AS w
      LEFT JOIN outbox.webhook ON webhook.webhook_id = w.id     -- the planner drops this outer join unless a query reads host
      LEFT JOIN outbox.webhook_state AS s ON s.webhook_id = w.id
     CROSS JOIN LATERAL (SELECT w.restored AND NOT w.paused AND s.disabled_at IS NULL) AS r (only_restored)
     WHERE w.kind = 'webhook' AND outbox.note_other_nodes();
COMMENT ON VIEW outbox.webhooks IS 'The state and counters of each webhook, without secrets.';

CREATE OR REPLACE VIEW outbox.webhook_attempts AS
    SELECT name, message_id, event_type, finished_at, duration, status, error, response, request_headers, request_body
      FROM outbox.webhook_attempt JOIN outbox.webhook USING (webhook_id)
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.webhook_attempts IS 'The last 10 successful and 20 failed requests of each webhook.';

CREATE OR REPLACE FUNCTION outbox.ascii_json(value jsonb) RETURNS text
    LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ascii_json';
COMMENT ON FUNCTION outbox.ascii_json IS 'Returns the text of the value, with every character outside printable ASCII escaped.';

-- Inboxes.

CREATE OR REPLACE FUNCTION outbox.lock_inbox(name text) RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lock_inbox';
COMMENT ON FUNCTION outbox.lock_inbox IS
    'Internal. Returns the inbox_id. The worker waits until the transaction ends, and then reloads.';

CREATE OR REPLACE FUNCTION outbox.create_inbox(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_inbox';
COMMENT ON FUNCTION outbox.create_inbox IS
    'Starts consuming a queue with a handler, and returns the options. Errors: duplicate_object, invalid_parameter_value, '
    'undefined_function.';

CREATE OR REPLACE FUNCTION outbox.alter_inbox(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_inbox';
COMMENT ON FUNCTION outbox.alter_inbox IS 'Changes the given options of an inbox; null resets one. Returns the options.';

CREATE OR REPLACE FUNCTION outbox.drop_inbox(name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target integer := outbox.lock_inbox(name);
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE invalid_transaction_state USING MESSAGE = 'outbox.drop_inbox() needs a READ COMMITTED transaction',
              DETAIL = 'Events parked after the transaction''s snapshot would be lost.';
    END IF;
    IF EXISTS (SELECT FROM outbox.inbox_parked WHERE inbox_id = target) THEN
        RAISE object_in_use USING MESSAGE = format('inbox "%s" has events that are parked or dead', name),
              HINT = 'Handle the parked events with outbox.retry_now(), or make them dead with outbox.skip_event(). '
                     'Use outbox.resend() to handle dead events again, or outbox.discard_dead() to delete them.';
    END IF;
    DELETE FROM outbox.inbox_seen WHERE inbox_id = target;
    DELETE FROM outbox.inbox WHERE inbox_id = target;
END
$$;
COMMENT ON FUNCTION outbox.drop_inbox IS 'Removes an inbox and its deduplication IDs, but not its queue. Errors: object_in_use.';

CREATE OR REPLACE FUNCTION outbox.pause_inbox(name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_inbox($1);
    UPDATE outbox.inbox SET paused_at = clock_timestamp(), paused_by = session_user, pause_reason = $2 WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.pause_inbox IS
    'Older form of outbox.pause_destination(). Stops an inbox. Messages wait in its queue.';

CREATE OR REPLACE FUNCTION outbox.resume_inbox(name text) RETURNS void
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.lock_inbox($1);
    UPDATE outbox.inbox SET paused_at = NULL, resumed_by = session_user, log_id = (SELECT log_id FROM outbox.installation) WHERE name = $1;
$$;
COMMENT ON FUNCTION outbox.resume_inbox IS
    'Older form of outbox.resume_destination(). Resumes an inbox that was paused manually or by a restore.';

CREATE OR REPLACE FUNCTION outbox.redrive_inbox(name text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target integer := outbox.lock_inbox(name);
    events bigint;
BEGIN
    -- The worker schedules the oldest event of each key.
    UPDATE outbox.inbox_parked AS p SET state = 'parked', skipped = false, attempts = 0, next_attempt_at = NULL
     WHERE inbox_id = target AND attempts > 0 AND p.id = coalesce($2, p.id);
    GET DIAGNOSTICS events = ROW_COUNT;
    RETURN events;
END
$$;
COMMENT ON FUNCTION outbox.redrive_inbox IS
    'Older form of outbox.resend(). Retries the failed events of an inbox now, dead or parked, or the one with that id. Returns '
    'their number.';

CREATE OR REPLACE FUNCTION outbox.discard_parked(inbox_id integer, ids bigint[]) RETURNS bigint
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH gone AS (DELETE FROM outbox.inbox_parked AS p WHERE p.inbox_id = $1 AND id = ANY ($2) RETURNING message_id),
         noted AS (UPDATE outbox.inbox_seen AS s SET discarded_at = clock_timestamp()
                     FROM gone WHERE s.inbox_id = $1 AND s.message_id = gone.message_id)
    SELECT count(*) FROM gone
$$;
COMMENT ON FUNCTION outbox.discard_parked IS 'Internal. Deletes these events of an inbox, records that for traces, and returns their number.';

CREATE OR REPLACE FUNCTION outbox.discard_inbox(name text, id bigint DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target integer := outbox.lock_inbox(name);
    events bigint;
BEGIN
    events := outbox.discard_parked(target, ARRAY(SELECT p.id FROM outbox.inbox_parked AS p
                                                   WHERE inbox_id = target AND coalesce(p.id = $2, state = 'dead')));
    RAISE LOG 'outbox_relay: % events of inbox "%" were discarded by %', events, name, session_user;
    RETURN events;
END
$$;
COMMENT ON FUNCTION outbox.discard_inbox IS
    'Older form of outbox.discard_dead(). Deletes the dead letters of an inbox, or the event with that id. Returns their '
    'number.';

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

-- Backfills and replays.

CREATE OR REPLACE FUNCTION outbox.backfill(target regclass, options jsonb DEFAULT '{}') RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_backfill';
COMMENT ON FUNCTION outbox.backfill IS
    'Starts sending the existing rows of a tracked table to one relay or webhook. Returns the job_id.';

CREATE OR REPLACE FUNCTION outbox.replay(relay text, options jsonb) RETURNS bigint
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_replay';
COMMENT ON FUNCTION outbox.replay IS 'Starts resending the retained events of a time range. Returns the job_id.';

CREATE OR REPLACE FUNCTION outbox.cancel_job(job_id bigint) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    was_running boolean;
BEGIN
    IF NOT EXISTS (SELECT FROM outbox.job AS j WHERE j.job_id = $1) THEN
        RAISE undefined_object USING MESSAGE = format('job %s does not exist', $1), HINT = 'outbox.jobs lists the jobs.';
    END IF;
    UPDATE outbox.job AS j SET state = 'cancelled', detail = NULL, finished_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'running';
    was_running := FOUND;
    UPDATE outbox.job AS j SET dismissed_at = clock_timestamp() WHERE j.job_id = $1 AND state = 'failed';
    -- Live events of the same keys wait behind these.
    PERFORM outbox.discard(name, id, format('job %s was cancelled', $1)) FROM outbox.parked JOIN outbox.relay USING (relay_id)
      WHERE $1::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay') AND reason <> 'skipped';
    PERFORM outbox.discard_deliveries(outbox.lock_webhook(w.name), NULL, 'infinity', $1)
       FROM outbox.webhook AS w JOIN outbox.job AS j USING (webhook_id) WHERE j.job_id = $1;
    PERFORM outbox.wake_workers();
    RETURN was_running;
END
$$;
COMMENT ON FUNCTION outbox.cancel_job IS
    'Stops a backfill or replay, and discards its parked and dead events. Returns false if it had already finished.';

CREATE OR REPLACE VIEW outbox.jobs AS
    SELECT job_id, CASE WHEN target IS NULL THEN 'replay' ELSE 'backfill' END AS kind, target::regclass, r.name AS relay,
           j.options ->> 'webhook' AS webhook, j.options, state,
           CASE WHEN detail IS NULL AND state = 'running' AND done = 0 THEN 'waiting to start'
                WHEN detail IS NULL OR sqlstate IS NULL OR pg_has_role(owner, 'USAGE') OR has_table_privilege('outbox.event'::regclass, 'SELECT')
                THEN detail
                ELSE format('backfill failed (SQLSTATE %s)', sqlstate) END AS detail,
           done, CASE state WHEN 'done' THEN done ELSE greatest(total, done) END AS total, emitted, round(rate, 1) AS rate,
           CASE WHEN state = 'running' AND done BETWEEN 1 AND total THEN ceil((total - done) / greatest(rate, 0.01)) * interval '1 second' END AS time_left,
           started_at, finished_at
      FROM outbox.job AS j LEFT JOIN outbox.relay AS r USING (relay_id)
     CROSS JOIN LATERAL (SELECT nullif(done, 0) / greatest(extract(epoch FROM coalesce(finished_at, clock_timestamp()) - started_at), 0.001)) AS a (rate)
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.jobs IS 'The progress of backfills and replays.';

-- Events for a later time. The two functions take the rights of the log's owner themselves, because they need their caller.

CREATE OR REPLACE FUNCTION outbox.schedule(
    key            text,
    deliver_at     timestamptz,
    event_type     text,
    payload        jsonb,
    entity_type    text     DEFAULT NULL,
    entity_id      text     DEFAULT NULL,
    ordering_key   text     DEFAULT NULL,
    workspace_id   text     DEFAULT NULL,
    project_id     text     DEFAULT NULL,
    initiator_id   text     DEFAULT NULL,
    initiator_type text     DEFAULT NULL,
    schema_version text     DEFAULT NULL,
    headers        jsonb    DEFAULT NULL,
    max_wait       interval DEFAULT NULL
) RETURNS timestamptz
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_schedule';
COMMENT ON FUNCTION outbox.schedule IS
    'Stores an event until deliver_at, in place of the one that has this key, and returns when it is due. That is at most max_wait '
    'after the key''s first call. Errors: those of outbox.emit(), and insufficient_privilege if the key belongs to another role.';

CREATE OR REPLACE FUNCTION outbox.unschedule(key text) RETURNS boolean
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_unschedule';
COMMENT ON FUNCTION outbox.unschedule IS
    'Cancels the event that has this key. Returns false if there is none, or if it was already released. Errors: '
    'insufficient_privilege if the key belongs to another role.';

CREATE OR REPLACE FUNCTION outbox.note_scheduled() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_note_scheduled';
COMMENT ON FUNCTION outbox.note_scheduled IS
    'Internal. Tells the scheduler the time of a new or changed row, and tells later calls in the transaction where that row is.';

CREATE OR REPLACE VIEW outbox.scheduled AS
    SELECT key, deliver_at, first_scheduled_at, scheduled_by, event_id, event_type, payload, entity_type, entity_id,
           ordering_key, workspace_id, project_id, initiator_id, initiator_type, schema_version, headers
      FROM outbox.scheduled_event;
COMMENT ON VIEW outbox.scheduled IS
    'The events that wait for their time. The privilege DELETE allows cancelling and replacing those of all roles.';

CREATE OR REPLACE FUNCTION outbox.schedule_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'failing', 'scheduled events late', NULL, NULL::smallint,
           format('the oldest has been due since %s: %s', deliver_at,
                  coalesce((SELECT min(query) FROM pg_stat_activity
                             WHERE backend_type = 'outbox_relay scheduler' AND datname = current_database()),
                           'the scheduler is not running'))
      FROM (SELECT min(deliver_at) FROM outbox.scheduled_event) AS oldest (deliver_at)
     WHERE deliver_at < clock_timestamp() - max_delay AND NOT pg_is_in_recovery()
$$;
COMMENT ON FUNCTION outbox.schedule_problems IS 'Internal. The part of outbox.problems() that concerns scheduled events.';

-- Retention and the archive. The keeper truncates a full slice as soon as nothing keeps it.

CREATE OR REPLACE FUNCTION outbox.log_size() RETURNS bigint
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    RETURN (SELECT sum(pg_total_relation_size(inhrelid)) FROM pg_inherits WHERE inhparent = 'outbox.event'::regclass);
COMMENT ON FUNCTION outbox.log_size IS 'Bytes of the log on disk, with indexes and TOAST.';

CREATE OR REPLACE FUNCTION outbox.free_disk_space(target regclass) RETURNS bigint
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_free_disk_space';
COMMENT ON FUNCTION outbox.free_disk_space IS
    'Internal. Returns the bytes that the server can still write to the file system of the table''s tablespace.';

CREATE OR REPLACE FUNCTION outbox.max_retained(options jsonb) RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    RETURN coalesce((options ->> 'max_retained')::bigint * 1024 * 1024,
                    nullif(pg_size_bytes(current_setting('outbox_relay.max_retained')), 0));
COMMENT ON FUNCTION outbox.max_retained IS
    'Internal. Returns the log size in bytes above which a relay with these options loses its oldest events. Null if there is '
    'no limit.';

CREATE OR REPLACE FUNCTION outbox.retention_size() RETURNS bigint
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    RETURN least(pg_size_bytes(current_setting('outbox_relay.retention_size')),
                 (SELECT min(outbox.max_retained(options)) FROM outbox.relay));
COMMENT ON FUNCTION outbox.retention_size IS
    'Internal. Returns the log size in bytes above which settled events are removed early. This is the setting, or the smallest '
    'max_retained if that is lower.';

-- A lane still has to settle what it has not read, and what its last record lists as outstanding. An index of the slice
-- answers each condition, and finds nothing immediately for a lane that has finished the slice.
CREATE OR REPLACE FUNCTION outbox.unsettled_in(slice smallint, OUT relay_id integer, OUT relay text) RETURNS SETOF record
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
    AS $$
    SELECT r.relay_id, r.name
      FROM outbox.relay AS r
     WHERE NOT (r.unused AND outbox.is_dormant(r.relay_id)) AND EXISTS (
           SELECT
             FROM generate_series(0, r.lanes - 1) AS l (lane)
             LEFT JOIN LATERAL (SELECT * FROM outbox.progress
                                 WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS p ON true
            CROSS JOIN LATERAL (SELECT coalesce(p.upper, p.done, '1:1:') AS read) AS s
            WHERE EXISTS (SELECT FROM outbox.event AS e
                           WHERE e.slice = $1 AND (xid >= pg_snapshot_xmax(s.read)
                                                   OR xid = ANY (ARRAY(SELECT pg_snapshot_xip(s.read)))))
               OR EXISTS (SELECT FROM outbox.event AS e
                           WHERE e.slice = $1 AND id > p.last_id AND NOT pg_visible_in_snapshot(xid, p.done))
               OR EXISTS (SELECT FROM unnest(p.outstanding) AS o, outbox.event AS e
                           WHERE e.slice = $1 AND id >= lower(o) AND id < upper(o)))
     ORDER BY r.relay_id
    $$;
COMMENT ON FUNCTION outbox.unsettled_in IS 'Internal. Returns the relays that have unsettled events in the slice.';

-- A slice gets a sixth of the retention, because two of the eight are extra: one is being written, and one waits for its
-- last events to expire. The time of an event is part of its id. Above max_retained a relay loses whole slices, so while a
-- relay with that option is behind, a slice ends at a sixth of that size, however long that takes.
CREATE OR REPLACE FUNCTION outbox.turn_due() RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT coalesce(e.size > share.size / 6
                    OR share.in_time AND to_timestamp(e.first / 1000000.0) + current_setting('outbox_relay.retention')::interval / 6
                                         < clock_timestamp(), false)
      FROM outbox.slice AS w
     CROSS JOIN LATERAL (SELECT min(id) AS first, pg_total_relation_size(format('outbox.event_%s', w.slice)::regclass) AS size
                           FROM outbox.event WHERE slice = w.slice) AS e
     CROSS JOIN (SELECT CASE WHEN count(*) = 0 THEN outbox.retention_size()
                             WHEN count(*) = count(limited) THEN max(limited)
                             ELSE pg_size_bytes(current_setting('outbox_relay.retention_size')) END AS size,
                        count(*) = 0 OR count(*) > count(limited) AS in_time
                   FROM outbox.slice AS latest
                  CROSS JOIN LATERAL outbox.unsettled_in(latest.slice) AS behind
                   JOIN outbox.relay AS r USING (relay_id)
                  CROSS JOIN LATERAL outbox.max_retained(r.options) AS limited
                  WHERE latest.until = (SELECT max(until) FROM outbox.slice)) AS share
     WHERE w.writing
    $$;
COMMENT ON FUNCTION outbox.turn_due IS
    'Internal. Whether the current slice has reached a sixth of the retention time or size, so that writing moves to the next '
    'free slice.';

CREATE OR REPLACE FUNCTION outbox.kept_by(slice smallint) RETURNS text[]
    LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
    SELECT array_remove(ARRAY[
               CASE WHEN s.until + current_setting('outbox_relay.retention')::interval > clock_timestamp()
                     AND size <= outbox.retention_size()
                    THEN 'retention' END,
               CASE WHEN EXISTS (SELECT FROM outbox.archive)
                     AND NOT EXISTS (SELECT FROM outbox.archiving AS a WHERE a.slice = s.slice AND done_at IS NOT NULL)
                    THEN 'archive' END,
               (SELECT 'replay' FROM outbox.job AS j JOIN outbox.relay AS r USING (relay_id)
                 WHERE j.state = 'running' AND size <= coalesce(outbox.max_retained(r.options), size)
                   AND CASE WHEN j.target IS NULL THEN j.scan_after::bigint < (SELECT max(id) FROM outbox.event AS e WHERE e.slice = $1) END
                 LIMIT 1)
           ], NULL)
        || ARRAY(SELECT format('relay "%s"', u.relay)
                   FROM outbox.unsettled_in(s.slice) AS u
                   JOIN outbox.relay AS r USING (relay_id)
                  WHERE size <= coalesce(outbox.max_retained(r.options), size))
        || ARRAY(SELECT format('webhook "%s"', w.name)
                   FROM outbox.webhooks AS w
                  WHERE w.deferred > 0 AND outbox.holds_log(w.options, w.state, w.since) AND size <= coalesce(outbox.max_retained('{}'), size)
                    AND EXISTS (SELECT FROM outbox.webhook_deferred AS d
                                 WHERE d.webhook_id = w.webhook_id AND lowest_id <= (SELECT max(id) FROM outbox.event AS e WHERE e.slice = $1))
                  ORDER BY 1 LIMIT 10)
      FROM outbox.slice AS s, outbox.log_size() AS size
     WHERE s.slice = $1
    $$;
COMMENT ON FUNCTION outbox.kept_by IS
    'Internal. Returns the reasons why a full slice cannot be truncated. If there are none, the keeper truncates it as soon as '
    'no transaction holds a lock on it.';

-- The view looks for sessions whose locks would delay a truncation only if nothing else keeps the slice.
CREATE OR REPLACE VIEW outbox.slices AS
    SELECT s.slice,
           CASE WHEN s.writing THEN 'writing' WHEN s.until IS NULL THEN 'free' ELSE 'full' END AS state,
           e.size,
           to_timestamp(e.first_id / 1000000.0) AS first_event,
           to_timestamp(e.last_id / 1000000.0) AS last_event,
           CASE WHEN s.until IS NOT NULL THEN k.kept_by || CASE WHEN k.kept_by <@ '{archive}' THEN ARRAY(
                SELECT DISTINCT coalesce('process ' || l.pid, 'a prepared transaction') FROM pg_locks AS l
                  LEFT JOIN pg_stat_activity AS a USING (pid)
                 WHERE l.relation IN (e.relation, 'outbox.relay'::regclass, 'outbox.archive'::regclass) AND l.granted
                   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
                   AND l.pid IS DISTINCT FROM pg_backend_pid() AND coalesce(a.backend_type, '') NOT LIKE 'outbox_relay %'
                   AND (l.mode = 'RowExclusiveLock' OR k.kept_by = '{}' AND l.relation = e.relation)) ELSE '{}' END END AS kept_by,
           CASE WHEN s.writing AND r.rate > 0 THEN clock_timestamp()
                + least(outbox.free_disk_space(e.relation) / r.rate, 100 * 365 * 86400.0) * interval '1 second' END
               AS disk_full_at
      FROM outbox.slice AS s
     CROSS JOIN LATERAL (SELECT c.oid AS relation, pg_total_relation_size(c.oid) AS size,
                                (SELECT min(id) FROM outbox.event WHERE slice = s.slice) AS first_id,
                                (SELECT max(id) FROM outbox.event WHERE slice = s.slice) AS last_id
                           FROM pg_class AS c
                          WHERE relnamespace = 'outbox'::regnamespace AND relname = format('event_%s', s.slice)) AS e
     CROSS JOIN LATERAL (SELECT CASE WHEN s.until IS NOT NULL THEN outbox.kept_by(s.slice) END AS kept_by) AS k
     CROSS JOIN (SELECT sum(size) / nullif(extract(epoch FROM clock_timestamp()) - min(first_id) / 1000000.0, 0) AS rate
                   FROM (SELECT pg_total_relation_size(format('outbox.event_%s', l.slice)::regclass) AS size,
                                (SELECT min(id) FROM outbox.event WHERE slice = l.slice) AS first_id
                           FROM outbox.slice AS l WHERE writing OR until IS NOT NULL
                          ORDER BY writing DESC, until DESC LIMIT 2) AS latest) AS r;
COMMENT ON VIEW outbox.slices IS
    'The slices of the log, with their size in bytes and their first and last events. kept_by says why a full slice is not '
    'truncated yet. disk_full_at extrapolates the growth of the latest two slices, assuming no truncation.';

CREATE OR REPLACE FUNCTION outbox.archive_to(options jsonb) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_archive_to';
COMMENT ON FUNCTION outbox.archive_to IS
    'Sets where events are archived, at least once, before their slice is truncated. {"table": name} takes a regular, '
    'partitioned or foreign table. {"command": text} runs a shell command that reads one JSON object per line. Null disables '
    'archiving. Errors: invalid_parameter_value.';

CREATE OR REPLACE VIEW outbox.stat_archive AS
    SELECT a.slice,
           CASE WHEN a.done_at IS NULL AND a.retry_at IS NULL THEN w.pid END AS pid,
           CASE WHEN a.done_at IS NOT NULL THEN 'archived'
                WHEN a.retry_at IS NOT NULL THEN 'waiting to try again'
                ELSE 'archiving' END AS phase,
           a.total AS events_total,
           a.events AS events_done,
           a.started_at,
           a.done_at,
           a.failures,
           a.retry_at,
           a.error
      FROM outbox.archiving AS a
      LEFT JOIN pg_stat_activity AS w ON w.datname = current_database() AND w.backend_type = 'outbox_relay archiver';
COMMENT ON VIEW outbox.stat_archive IS
    'The progress of archiving each slice, with consecutive failures and the last error. pid is null while no worker is '
    'archiving it.';

-- Statistics and metrics.

CREATE OR REPLACE FUNCTION outbox.stats(
    OUT relay            text,
    OUT lane             smallint,
    OUT state            text,
    OUT since            timestamptz,
    OUT detail           text,
    OUT pid              integer,
    OUT broker           text,
    OUT published        bigint,
    OUT confirmed        bigint,
    OUT returned         bigint,
    OUT refused          bigint,
    OUT republished      bigint,
    OUT filtered         bigint,
    OUT parked           bigint,
    OUT dead             bigint,
    OUT discarded        bigint,
    OUT order_breaks     bigint,
    OUT bytes            bigint,
    OUT reconnects       bigint,
    OUT in_flight        bigint,
    OUT claimed          bigint,
    OUT oldest_claim     timestamptz,
    OUT backlog          bigint,
    OUT oldest_pending   timestamptz,
    OUT rate             double precision,
    OUT delay_p50        interval,
    OUT delay_p95        interval,
    OUT delay_p99        interval,
    OUT commit_delay_p50 interval,
    OUT commit_delay_p95 interval,
    OUT commit_delay_p99 interval,
    OUT memory           bigint,
    OUT last_error       text,
    OUT last_error_at    timestamptz,
    OUT counted_since    timestamptz
) RETURNS SETOF record
    -- Counting a long backlog is estimated high: compiling for it would take longer than the count. A bitmap scan would
    -- read all of it.
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off
    AS 'MODULE_PATHNAME', 'outbox_stats';
COMMENT ON FUNCTION outbox.stats IS 'Returns the state and counters of each relay and lane. See docs/reference/functions.md.';

CREATE OR REPLACE VIEW outbox.stat_relay AS SELECT * FROM outbox.stats() WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.stat_relay IS 'outbox.stats() as a view.';

CREATE OR REPLACE FUNCTION outbox.reset_stats(relay text DEFAULT NULL) RETURNS void
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reset_stats';
COMMENT ON FUNCTION outbox.reset_stats IS
    'Resets the counters, delays and last errors of a relay. Null resets all relay, inbox and capture statistics of this '
    'database. A rollback restores only the stored count of discarded events. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.capture_stats(
    OUT target       regclass,
    OUT events       bigint,
    OUT failures     bigint,
    OUT suppressed   bigint,
    OUT oversized    bigint,
    OUT last_event   timestamptz,
    OUT last_failure timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_capture_stats';
COMMENT ON FUNCTION outbox.capture_stats IS
    'Returns, for each table or partition, the events, recorded failures, suppressed changes and oversized payloads of '
    'committed transactions. A null target sums all tables beyond the first 1024, across all databases.';

CREATE OR REPLACE FUNCTION outbox.delay_stats(
    OUT relay            text,
    OUT lane             smallint,
    OUT events           bigint,
    OUT seconds          double precision[],
    OUT delays           bigint[],
    OUT delay_sum        double precision,
    OUT commit_delays    bigint[],
    OUT commit_delay_sum double precision
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_delay_stats';
COMMENT ON FUNCTION outbox.delay_stats IS
    'Returns the latency histograms of each lane. seconds has the bucket bounds. delays (from capture to confirm) and '
    'commit_delays (from commit to confirm) have the cumulative counts.';

CREATE OR REPLACE FUNCTION outbox.queue_stats(
    OUT relay    text,
    OUT queue    text,
    OUT messages bigint,
    OUT seen_at  timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_queue_stats';
COMMENT ON FUNCTION outbox.queue_stats IS
    'Returns the ready messages of each queue in the option watch_queues, and when the broker was last asked. The count is null '
    'if it is unknown, as for a missing queue.';

CREATE OR REPLACE FUNCTION outbox.dead_letter_depth(id integer, queue text) RETURNS bigint
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_dead_letter_depth';
COMMENT ON FUNCTION outbox.dead_letter_depth IS
    'Internal. The messages that a relay or inbox has recently seen in this dead-letter queue, or 0.';

CREATE OR REPLACE FUNCTION outbox.inbox_worker_stats(inbox_id integer) RETURNS TABLE (
    state text, since timestamptz, detail text, pid integer, broker text,
    received bigint, handled bigint, duplicates bigint, filtered bigint, failed bigint,
    memory bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_inbox_worker_stats';
COMMENT ON FUNCTION outbox.inbox_worker_stats IS 'Internal. The part of outbox.inbox_stats() that is in shared memory.';

CREATE OR REPLACE FUNCTION outbox.inbox_stats() RETURNS TABLE (
    inbox text, queue text, state text, since timestamptz, detail text, pid integer, broker text,
    received bigint, handled bigint, duplicates bigint, filtered bigint, failed bigint,
    parked bigint, dead bigint, oldest_parked timestamptz, memory bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT i.name, i.options ->> 'queue',
           CASE WHEN pause.detail IS NULL THEN w.state ELSE 'paused' END, coalesce(i.paused_at, w.since),
           coalesce(pause.detail, CASE w.state WHEN 'stopped' THEN 'see outbox_relay.databases, max_worker_processes and the server log' END, w.detail),
           w.pid, w.broker, w.received, w.handled, w.duplicates, w.filtered, w.failed,
           p.parked, p.dead, p.oldest, w.memory, w.last_error, w.last_error_at
      FROM outbox.inbox AS i
      JOIN outbox.destination_state AS d ON (d.kind, d.id) = ('inbox', i.inbox_id)
     CROSS JOIN outbox.inbox_worker_stats(i.inbox_id) AS w
     CROSS JOIN LATERAL (SELECT CASE WHEN d.restored THEN 'restored or copied: call outbox.resume_destination()'
                                     WHEN d.paused THEN concat_ws(': ', 'by ' || i.paused_by, i.pause_reason) END) AS pause (detail)
     CROSS JOIN LATERAL (SELECT count(*) FILTER (WHERE state = 'parked'), count(*) FILTER (WHERE state = 'dead'),
                                min(parked_at) FILTER (WHERE state = 'parked')
                           FROM outbox.inbox_parked WHERE inbox_id = i.inbox_id) AS p (parked, dead, oldest)
     ORDER BY i.name
$$;
COMMENT ON FUNCTION outbox.inbox_stats IS 'Returns the state and counters of each inbox. See docs/reference/functions.md.';

CREATE OR REPLACE FUNCTION outbox.pull_worker_stats(pull_id integer) RETURNS TABLE (
    state text, since timestamptz, detail text, pid integer, caught_up_at timestamptz,
    pulled bigint, duplicates bigint, errors bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_pull_worker_stats';
COMMENT ON FUNCTION outbox.pull_worker_stats IS 'Internal. The part of outbox.pull_stats() that is in shared memory.';

CREATE OR REPLACE FUNCTION outbox.pull_stats() RETURNS TABLE (
    source text, state text, since timestamptz, detail text, pid integer, lag interval,
    pulled bigint, duplicates bigint, dead bigint, errors bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT d.name, CASE WHEN d.paused OR d.restored THEN 'paused' ELSE w.state END, coalesce(p.paused_at, w.since),
           CASE WHEN d.paused THEN concat_ws(': ', 'paused by ' || p.paused_by, p.pause_reason)
                WHEN d.restored THEN 'restored or copied: call outbox.resume_destination()' ELSE w.detail END, w.pid,
           clock_timestamp() - coalesce(w.caught_up_at, greatest(p.created_at, pg_postmaster_start_time())),
           w.pulled, w.duplicates, (SELECT count(*) FROM outbox.pull_dead WHERE pull_id = p.pull_id),
           w.errors, w.last_error, w.last_error_at
      FROM outbox.pull AS p
      JOIN outbox.destination_state AS d ON (d.kind, d.id) = ('pull', p.pull_id)
     CROSS JOIN outbox.pull_worker_stats(p.pull_id) AS w
     ORDER BY 1
$$;
COMMENT ON FUNCTION outbox.pull_stats IS 'Returns the state, lag and counters of each adopted foreign table.';

CREATE OR REPLACE FUNCTION outbox.metrics() RETURNS text
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_metrics';
COMMENT ON FUNCTION outbox.metrics IS 'Returns the statistics and problems of this database in the OpenMetrics text format.';

-- All kinds of destination together, and their dead letters.

CREATE OR REPLACE VIEW outbox.destinations AS
    -- A relay shows the lane that is furthest from working.
    SELECT 'relay' AS kind, relay AS name, (array_agg(state ORDER BY rank, lane))[1] AS state, (array_agg(detail ORDER BY rank, lane))[1] AS detail,
           sum(backlog + parked)::bigint AS backlog,
           least(min(oldest_pending), (SELECT min(p.created_at) FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
                                        WHERE r.name = s.relay AND p.state = 'parked')) AS oldest_pending,
           sum(dead)::bigint AS dead,
           sum(confirmed) FILTER (WHERE relay <> 'outbox.webhooks')::bigint AS delivered, -- each webhook counts its own
           (array_agg(last_error ORDER BY last_error_at DESC NULLS LAST))[1] AS last_error, max(last_error_at) AS last_error_at,
           (SELECT options ->> 'consumer' FROM outbox.relay AS r WHERE r.name = s.relay) AS consumer
      FROM outbox.stats() AS s, LATERAL (SELECT CASE state WHEN 'failing' THEN 0 WHEN 'relaying' THEN 2 WHEN 'idle' THEN 3 ELSE 1 END) AS l (rank)
     WHERE outbox.note_other_nodes()
     GROUP BY relay
    UNION ALL
    SELECT 'webhook', name, state, pause_reason, backlog,
           CASE WHEN backlog > 0 THEN least(
               (SELECT min(queued_at) FROM outbox.webhook_delivery AS d WHERE d.webhook_id = w.webhook_id AND NOT d.dead),
               (SELECT queued_at FROM outbox.webhook_deferred AS d WHERE d.webhook_id = w.webhook_id ORDER BY page LIMIT 1)) END,
           dead, delivered, last_error, last_error_at, NULL
      FROM outbox.webhooks AS w
    UNION ALL
    SELECT 'inbox', inbox, state, detail, parked, oldest_parked, dead, handled, last_error, last_error_at, NULL FROM outbox.inbox_stats()
    UNION ALL
    SELECT 'pull', source, state, detail, NULL, NULL, dead, pulled, last_error, last_error_at, NULL FROM outbox.pull_stats();
COMMENT ON VIEW outbox.destinations IS 'The state, backlog and dead letters of each relay, webhook, inbox and pull.';

-- event_id is never null, because outbox.resend() would take that for "all". The barrier keeps a caller's functions
-- from seeing events that are not dead. The outer query lets the planner omit the payloads if nobody asks for them.
CREATE OR REPLACE VIEW outbox.dead_letters WITH (security_barrier) AS
    SELECT * FROM (
        SELECT 'relay' AS kind, r.name, p.event_id::text, p.event_type, p.attempts, coalesce(p.last_error, p.reason) AS error,
               p.since AS died_at, p.payload::text
          FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
         WHERE p.state = 'dead'
        UNION ALL
        SELECT 'webhook', w.name, coalesce(d.event_id, d.message_id)::text, d.event_type, d.attempts, d.last_error, d.died_at, d.body
          FROM outbox.webhook_delivery AS d JOIN outbox.webhook AS w USING (webhook_id)
         WHERE d.dead
        UNION ALL
        SELECT 'inbox', i.name, coalesce(p.message_id, '#' || p.id), p.event ->> 'event_type', p.attempts, p.last_error, p.failed_at,
               coalesce(p.event::text, encode(p.body, 'escape'))
          FROM outbox.inbox_parked AS p JOIN outbox.inbox AS i USING (inbox_id)
         WHERE p.state = 'dead'
        UNION ALL
        -- A cast of the table to text would depend on the reader's search_path. The rows outlive their pull.
        SELECT 'pull', coalesce((pg_identify_object('pg_class'::regclass, p.target, 0)).identity, d.source), d.id::text, NULL, 1, d.error,
               d.failed_at, d.fields::text
          FROM outbox.pull_dead AS d LEFT JOIN outbox.pull AS p USING (pull_id)) AS letters
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.dead_letters IS
    'The dead letters of all relays, webhooks, inboxes and pulls, with their payloads. See outbox.resend() and '
    'outbox.discard_dead().';

-- Only the first event of a key fails. Those behind it would bury it.
CREATE OR REPLACE VIEW outbox.retries WITH (security_barrier) AS
    SELECT * FROM (
        SELECT 'relay' AS kind, r.name, p.event_id::text, p.event_type, p.attempts, coalesce(p.last_error, p.reason) AS error, p.next_attempt_at
          FROM outbox.parked AS p JOIN outbox.relay AS r USING (relay_id)
         WHERE p.state = 'parked' AND p.reason <> 'waiting'
        UNION ALL
        SELECT 'webhook', w.name, coalesce(d.event_id, d.message_id)::text, d.event_type, d.attempts,
               (SELECT error FROM outbox.webhook_attempt AS a
                 WHERE (a.webhook_id, a.message_id) = (d.webhook_id, d.message_id) ORDER BY finished_at DESC LIMIT 1),
               d.next_attempt_at
          FROM outbox.webhook_delivery AS d JOIN outbox.webhook AS w USING (webhook_id)
         WHERE d.next_attempt_at IS NOT NULL AND NOT d.dead AND d.first_failed_at IS NOT NULL
        UNION ALL
        SELECT 'inbox', i.name, coalesce(p.message_id, '#' || p.id), p.event ->> 'event_type', p.attempts, p.last_error, p.next_attempt_at
          FROM outbox.inbox_parked AS p JOIN outbox.inbox AS i USING (inbox_id)
         WHERE p.state = 'parked' AND p.attempts > 0) AS failed
     WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.retries IS
    'The events of all relays, webhooks and inboxes that have failed and wait for a retry. See outbox.retry_now() and '
    'outbox.skip_event().';

CREATE OR REPLACE FUNCTION outbox.lock_destination(kind text, name text) RETURNS bigint
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF kind IS NULL OR name IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'kind and name must not be null', HINT = 'outbox.destinations lists both.';
    END IF;
    PERFORM outbox.warn_of_other_nodes() WHERE kind IN ('relay', 'webhook');
    CASE kind
        WHEN 'relay' THEN
            PERFORM FROM outbox.relay AS r WHERE r.name = $2 FOR UPDATE;
            RETURN outbox.find_relay(name);
        WHEN 'webhook' THEN
            RETURN outbox.lock_webhook(name);
        WHEN 'inbox' THEN
            RETURN outbox.lock_inbox(name);
        WHEN 'pull' THEN
            -- Its worker only adds dead letters, so there is nothing to lock.
            IF NOT EXISTS (SELECT FROM outbox.pull WHERE target::text = name)
               AND NOT EXISTS (SELECT FROM outbox.dead_letters AS d WHERE d.kind = 'pull' AND d.name = $2) THEN
                RAISE undefined_object USING MESSAGE = format('pull "%s" does not exist', name),
                      HINT = 'Give the foreign table with its schema, as outbox.destinations shows it.';
            END IF;
            RETURN NULL;
        ELSE
            RAISE invalid_parameter_value USING MESSAGE = format('unknown kind of destination "%s"', kind),
                  HINT = 'Use relay, webhook, inbox or pull, followed by the name, as outbox.destinations shows them.';
    END CASE;
END
$$;
COMMENT ON FUNCTION outbox.lock_destination IS
    'Internal. Locks a destination for an operator''s change, and returns its ID. A pull has neither lock nor ID.';

CREATE OR REPLACE FUNCTION outbox.event_uuid(event_id text) RETURNS uuid
    LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN event_id::uuid;
EXCEPTION WHEN invalid_text_representation THEN
    RAISE invalid_parameter_value USING MESSAGE = format('invalid event ID "%s"', left(event_id, 100)),
          HINT = 'Use the UUID in the column event_id of outbox.dead_letters or outbox.trace_row().';
END
$$;
COMMENT ON FUNCTION outbox.event_uuid IS 'Internal. Casts an event ID to uuid, with a hint if it is none.';

-- This is no error, because an event can have several rows in outbox.dead_letters, and the first call handles them all.
CREATE OR REPLACE FUNCTION outbox.warn_of_no_dead_letter(kind text, name text, event_id text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF event_id IS NULL THEN
        RAISE NOTICE '% "%" has no matching dead letters', kind, name
              USING HINT = 'outbox.dead_letters lists them. A skipped event is resent only if you name it. '
                           'For pending events, use outbox.retry_now() or outbox.skip_event().';
    ELSIF kind = 'webhook' AND EXISTS (SELECT FROM outbox.webhook_change WHERE skip::text = lower(event_id)) THEN
        RAISE WARNING 'the worker has not yet applied the skip of event %', event_id USING HINT = 'Commit, and call again in a second.';
    ELSE
        RAISE WARNING '% "%" has no matching dead letter for event %', kind, name, left(event_id, 100)
              USING HINT = 'outbox.dead_letters lists the dead letters, and outbox.trace_event() shows where an event is.';
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.warn_of_no_dead_letter IS
    'Internal. The message of outbox.resend() and outbox.discard_dead() when they change nothing.';

CREATE OR REPLACE FUNCTION outbox.resting_state(kind text, name text) RETURNS text
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE kind
        WHEN 'webhook' THEN (SELECT w.state FROM outbox.webhooks AS w WHERE w.name = $2 AND w.state IN ('paused', 'disabled'))
        ELSE (SELECT 'paused' FROM outbox.destination_state AS d WHERE (d.kind, d.name) = ($1, $2) AND (paused OR restored)) END
$$;
COMMENT ON FUNCTION outbox.resting_state IS 'Internal. Returns paused or disabled for a destination that waits to be resumed, or else null.';

CREATE OR REPLACE FUNCTION outbox.warn_if_resting(kind text, name text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state CONSTANT text := outbox.resting_state(kind, name);
BEGIN
    IF state IS NOT NULL THEN
        RAISE WARNING '% "%" is %, so the events wait', kind, name, state
              USING HINT = format('Call outbox.resume_destination(%L, %L) to send them.', kind, name);
    END IF;
    IF kind = 'webhook' THEN
        PERFORM outbox.warn_if_resting('relay', r.name) FROM outbox.relay AS r WHERE outbox.relay_kind(options) = 'webhooks';
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.warn_if_resting IS
    'Internal. Warns that a call has no effect until the destination is resumed, or the relay that serves all webhooks.';

-- It only changes rows. The workers send them, so no handler or transform runs with the rights of this function.
CREATE OR REPLACE FUNCTION outbox.resend(kind text, name text, event_id text DEFAULT NULL) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    only_event CONSTANT uuid := CASE WHEN kind IN ('relay', 'webhook') THEN outbox.event_uuid(event_id) END;
    letters bigint;
BEGIN
    IF kind = 'pull' THEN
        RAISE feature_not_supported USING MESSAGE = 'the dead letters of a pull cannot be resent', DETAIL = 'They are rows that make no valid event.',
              HINT = 'Insert corrected rows at the source, and delete these with outbox.discard_dead().';
    ELSIF kind = 'relay' AND event_id IS NULL THEN
        letters := outbox.redrive(name);
    ELSIF kind = 'relay' THEN
        SELECT count(outbox.redrive($2, p.id)) INTO letters
          FROM outbox.parked AS p WHERE p.relay_id = destination AND p.state = 'dead' AND p.event_id = only_event;
    ELSIF kind = 'webhook' THEN
        letters := outbox.revive_deliveries(destination, only_event);
    ELSE
        -- The worker schedules the oldest event of each key when it reloads.
        UPDATE outbox.inbox_parked AS p SET state = 'parked', skipped = false, attempts = 0, next_attempt_at = NULL
         WHERE p.inbox_id = destination AND p.state = 'dead' AND coalesce($3 = coalesce(p.message_id, '#' || p.id), NOT p.skipped);
        GET DIAGNOSTICS letters = ROW_COUNT;
    END IF;

    IF letters = 0 THEN
        PERFORM outbox.warn_of_no_dead_letter(kind, name, event_id);
    ELSE
        RAISE LOG 'outbox_relay: % events of % "%" were resent by %', letters, kind, name, session_user;
    END IF;
    PERFORM outbox.warn_if_resting(kind, name);
    RETURN letters;
END
$$;
COMMENT ON FUNCTION outbox.resend IS
    'Resends the dead letters of a relay, webhook or inbox with fresh attempts: those of one event, or all but skipped ones. '
    'Returns their number. Errors: undefined_object, invalid_parameter_value, feature_not_supported for a pull.';

-- outbox.discard() is the released function for relays. A second signature would make grants by its name ambiguous.
CREATE OR REPLACE FUNCTION outbox.discard_dead(kind text, name text, event_id text DEFAULT NULL, reason text DEFAULT NULL, older_than interval DEFAULT NULL)
    RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    only_event CONSTANT uuid := CASE WHEN kind <> 'inbox' THEN outbox.event_uuid(event_id) END;
    cutoff CONSTANT timestamptz := coalesce(clock_timestamp() - older_than, 'infinity');
    letters bigint;
BEGIN
    -- A subquery that finds no ID must not delete everything.
    IF event_id IS NULL AND older_than IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'event_id or older_than is required',
              HINT = 'To discard all dead letters of the destination, pass older_than => ''0''.';
    END IF;
    IF older_than < '0' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'older_than must not be negative', HINT = 'Use an age, such as ''30 days''.';
    END IF;
    IF kind = 'relay' AND event_id IS NULL THEN
        letters := outbox.discard(name, NULL, reason, older_than);
    ELSIF kind = 'relay' THEN
        SELECT count(outbox.discard($2, p.id, $4)) INTO letters
          FROM outbox.parked AS p WHERE p.relay_id = destination AND p.state = 'dead' AND p.event_id = only_event AND p.since < cutoff;
    ELSE
        IF kind = 'webhook' THEN
            letters := outbox.discard_deliveries(destination, only_event, cutoff, NULL);
        ELSIF kind = 'inbox' THEN
            letters := outbox.discard_parked(destination::integer, ARRAY(
                SELECT p.id FROM outbox.inbox_parked AS p
                 WHERE p.inbox_id = destination AND p.state = 'dead' AND p.failed_at < cutoff
                   AND ($3 IS NULL OR $3 = coalesce(p.message_id, '#' || p.id))));
        ELSE
            DELETE FROM outbox.pull_dead AS d
             WHERE d.id::text IN (SELECT l.event_id FROM outbox.dead_letters AS l WHERE l.kind = 'pull' AND l.name = $2)
               AND d.failed_at < cutoff AND (only_event IS NULL OR only_event = d.id);
            GET DIAGNOSTICS letters = ROW_COUNT;
        END IF;
        IF letters > 0 THEN
            RAISE LOG 'outbox_relay: % events of % "%" were discarded by %', letters, kind, name, session_user
                  USING DETAIL = coalesce(reason, 'No reason was given.');
        END IF;
    END IF;
    PERFORM outbox.warn_of_no_dead_letter(kind, name, event_id) WHERE letters = 0;
    RETURN letters;
END
$$;
COMMENT ON FUNCTION outbox.discard_dead IS
    'Deletes the dead letters of a relay, webhook, inbox or pull: those of one event, or those that have been dead for longer '
    'than older_than. Logs the caller and reason, and returns their number. Errors: undefined_object, invalid_parameter_value, '
    'null_value_not_allowed.';

-- Following an event, an entity or a row to all destinations.

CREATE OR REPLACE FUNCTION outbox.note_filter_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest('{entities, event_types, initiator_types, workspace_id, project_id}'::text[]) AS key
                WHERE new.options -> key IS DISTINCT FROM old.options -> key) THEN
        new.filter_changed_at := clock_timestamp();
    END IF;
    RETURN new;
END
$$;
COMMENT ON FUNCTION outbox.note_filter_change IS 'Internal. Sets filter_changed_at of a relay or webhook, for traces.';

-- Neither a delivered nor a filtered event leaves a record, so only the current filter can tell them apart.
CREATE OR REPLACE FUNCTION outbox.filter_caveat(state text, id bigint, filter_changed_at timestamptz) RETURNS text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'the filter has changed since this event, so it may have been delivered or left out'
     WHERE state IN ('processed', 'left out') AND to_timestamp(id / 1000000.0) < filter_changed_at
$$;
COMMENT ON FUNCTION outbox.filter_caveat IS 'Internal. Returns the detail of a trace whose state follows from a newer filter, or else null.';

-- A webhook records only the events that it has not delivered. Any other event that it subscribes to is therefore as far
-- as the relay for webhooks has got with it, which the caller passes as `queuing`.
CREATE OR REPLACE FUNCTION outbox.trace_webhooks(event_id uuid, id bigint, queuing text, queuing_detail text)
    RETURNS TABLE (name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    -- The part of a transformed event that is furthest from done stands for the others. A delivery's id is never below its event's.
    WITH unfinished AS (
        SELECT DISTINCT ON (webhook_id) webhook_id, message_id, dead, died_at, queued_at, attempts, next_attempt_at, last_error
          FROM outbox.webhook_delivery AS d
         WHERE dead AND d.message_id = $1 OR dead AND d.event_id = $1 OR NOT dead AND d.id >= coalesce($2, 0) AND $1 IN (d.message_id, d.event_id)
         ORDER BY webhook_id, dead DESC, d.id
    ), unsent AS (
        -- A deferred event that has left the log is lost, even if the worker has not counted it yet.
        SELECT DISTINCT ON (webhook_id) *
          FROM (SELECT webhook_id, CASE WHEN $2 IS NULL THEN 'dropped' ELSE 'parked' END, queued_at
                  FROM outbox.webhook_deferred, coalesce($2, outbox.event_number($1)) AS number WHERE lowest_id <= number AND number = ANY (ids)
                UNION ALL
                SELECT u.* FROM (SELECT $2 UNION SELECT outbox.event_number($1)) AS n (number), outbox.undelivered_at(number) AS u
               ) AS found (webhook_id, state, since)
         WHERE webhook_id NOT IN (SELECT webhook_id FROM unfinished)
    )
    SELECT w.name, u.state, u.since, CASE WHEN u.state = 'parked' THEN concat('room in the backlog', ' of the webhook, which is ' || nullif(w.state, 'active')) END,
           NULL::integer, NULL::timestamptz, NULL
      FROM unsent AS u JOIN outbox.webhooks AS w USING (webhook_id)
    UNION ALL
    SELECT w.name, CASE WHEN d.dead THEN 'dead' ELSE 'parked' END, CASE WHEN d.dead THEN d.died_at ELSE d.queued_at END,
           CASE WHEN d.dead THEN NULL
                WHEN w.state IN ('paused', 'disabled') THEN format('a call of outbox.resume_destination(), because the webhook is %s', w.state)
                WHEN d.next_attempt_at IS NULL THEN 'an earlier event of its key'
                WHEN d.attempts > 0 OR w.backoff_until IS NOT NULL THEN 'its next attempt'
                ELSE 'its turn' END,
           d.attempts,
           CASE WHEN d.next_attempt_at IS NOT NULL AND w.state IN ('active', 'failing') THEN greatest(d.next_attempt_at, w.backoff_until) END,
           coalesce(CASE WHEN d.dead THEN d.last_error END, (SELECT error FROM outbox.webhook_attempt AS a
                                    WHERE (a.webhook_id, a.message_id) = (d.webhook_id, d.message_id) ORDER BY finished_at DESC LIMIT 1),
                    CASE WHEN w.state IN ('failing', 'disabled') THEN w.last_error END)
      FROM unfinished AS d JOIN outbox.webhooks AS w USING (webhook_id)
    UNION ALL
    SELECT w.name, CASE WHEN NOT passes THEN 'left out' ELSE $3 END, NULL,
           CASE WHEN caveat IS NOT NULL THEN caveat
                WHEN NOT passes THEN 'the webhook''s filter does not let it through'
                WHEN $3 <> 'processed' THEN $4
                WHEN EXISTS (SELECT FROM outbox.undelivered
                              WHERE destination_id = w.webhook_id AND ids = '{}' AND highest_id >= e.id AND since >= e.created_at)
                THEN 'the webhook has dropped events, and this may be one of them'
                WHEN w.options ? 'transform' THEN 'it was delivered, or the webhook''s transform has skipped it' END,
           NULL, NULL, NULL
      FROM outbox.event AS e
      JOIN outbox.webhooks AS w ON coalesce(e.headers ->> 'outbox-to-webhook' = w.webhook_id::text, w.webhook_id < e.id)
     CROSS JOIN LATERAL (SELECT e.event_type = 'outbox.webhook.ping' AND e.headers ? 'outbox-to-webhook'
                                OR outbox.passes_webhook_filter(w.options, e.event_type, e.entity_type, e.initiator_type)) AS f (passes)
     CROSS JOIN LATERAL outbox.filter_caveat($3, $2, (SELECT filter_changed_at FROM outbox.webhook WHERE webhook_id = w.webhook_id)) AS caveat
     WHERE e.id = $2 AND e.event_id = $1 AND $3 IS NOT NULL AND w.webhook_id NOT IN (SELECT webhook_id FROM unfinished UNION ALL SELECT webhook_id FROM unsent)
       AND (w.workspace_id IS NULL OR w.workspace_id = e.workspace_id) AND (w.project_id IS NULL OR w.project_id = e.project_id)
$$;
COMMENT ON FUNCTION outbox.trace_webhooks IS 'Internal. The part of outbox.trace_event() that concerns webhooks.';

CREATE OR REPLACE FUNCTION outbox.trace_relays(event_id uuid, event_number bigint)
    RETURNS TABLE (relay text, lane smallint, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz,
                   last_error text, claimed_at timestamptz, processed_at timestamptz)
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp SET datestyle = 'ISO'
    AS 'MODULE_PATHNAME', 'outbox_trace_relays';
COMMENT ON FUNCTION outbox.trace_relays IS 'Internal. Returns outbox.trace() for an event whose id is known.';

CREATE OR REPLACE FUNCTION outbox.trace_destinations(event_id uuid, event_number bigint)
    RETURNS TABLE (kind text, name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
    undecided CONSTANT text := 'a call of outbox.resend() or outbox.discard_dead()';
    in_log boolean;
    only_relay text;
    step record;
    queuing text;
    queuing_detail text;
BEGIN
    -- A ping or the event of a backfill is addressed to one relay, and the others pass over it.
    SELECT true, headers ->> 'outbox-to-relay' INTO in_log, only_relay FROM outbox.event AS e WHERE e.id = event_number AND e.event_id = $1;
    FOR step IN SELECT t.*, r.relay_id, r.options, r.filter_changed_at, u.since AS discarded_at
                  FROM outbox.trace_relays($1, $2) WITH ORDINALITY AS t LEFT JOIN outbox.relay AS r ON r.name = t.relay
                  LEFT JOIN outbox.undelivered_at(event_number) AS u ON u.destination_id = r.relay_id AND t.state = 'processed'
                 WHERE coalesce(only_relay = r.relay_id::text, true) ORDER BY t.ordinality
    LOOP
        IF step.discarded_at IS NOT NULL THEN
            SELECT 'discarded', step.discarded_at, NULL INTO step.state, step.since, step.detail;
        END IF;
        -- An event that was skipped in the relay for webhooks has reached none of them, and is a dead letter of that relay.
        IF outbox.relay_kind(step.options) = 'webhooks'
           AND NOT EXISTS (SELECT FROM outbox.parked AS p WHERE (p.relay_id, p.id) = (step.relay_id, event_number)) THEN
            -- If any webhook has a delivery, the event was queued for all of them.
            queuing := CASE WHEN step.state IN ('parked', 'dead') THEN 'processed' ELSE step.state END;
            queuing_detail := step.detail;
        ELSIF NOT outbox.is_dormant(step.relay_id) THEN
            -- outbox.trace() omits the message of a handler's error unless the caller can read the log.
            RETURN QUERY
            SELECT CASE WHEN step.relay IS NOT NULL THEN 'relay' END, step.relay, step.state, step.since,
                   CASE step.state WHEN 'dead' THEN undecided
                                   ELSE coalesce(outbox.filter_caveat(step.state, event_number, step.filter_changed_at), step.detail) END,
                   step.attempts, step.next_attempt_at,
                   coalesce((SELECT p.last_error FROM outbox.parked AS p WHERE (p.relay_id, p.id, p.event_id) = (step.relay_id, event_number, $1)), step.last_error);
        END IF;
    END LOOP;

    -- This statement has a later snapshot, so it sees the deliveries of an event that was found queued above.
    RETURN QUERY
    SELECT kind, name, state, since, CASE state WHEN 'dead' THEN undecided ELSE detail END, attempts, next_attempt_at, last_error
      FROM (SELECT 'webhook' AS kind, * FROM outbox.trace_webhooks($1, CASE WHEN in_log THEN event_number END, queuing, queuing_detail)
            UNION ALL
            SELECT 'inbox', i.name, coalesce(p.state, CASE WHEN s.discarded_at IS NULL THEN 'processed' ELSE 'discarded' END),
                   coalesce(p.failed_at, p.parked_at, s.discarded_at, s.seen_at),
                   CASE WHEN p.next_attempt_at IS NOT NULL THEN 'its next attempt' WHEN p.state = 'parked' THEN 'an earlier event of its key' END,
                   p.attempts, p.next_attempt_at, p.last_error
              FROM (SELECT * FROM outbox.inbox_seen WHERE message_id IN ($1::text, upper($1::text))) AS s
              FULL JOIN (SELECT * FROM outbox.inbox_parked WHERE message_id IN ($1::text, upper($1::text))) AS p USING (inbox_id)
              JOIN outbox.inbox AS i USING (inbox_id)) AS others
     ORDER BY kind DESC, name;
END
$$;
COMMENT ON FUNCTION outbox.trace_destinations IS 'Internal. Returns outbox.trace_event() for an event whose id is known.';

-- A parked event is found even if its UUID was not recorded.
CREATE OR REPLACE FUNCTION outbox.trace_event(event_id uuid)
    RETURNS TABLE (kind text, name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE sql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT * FROM outbox.trace_destinations($1, coalesce(
        (SELECT min(id) FROM outbox.parked AS p WHERE p.event_id = $1 AND headers ? 'outbox-replay' IS NOT TRUE), outbox.event_number($1)))
$$;
COMMENT ON FUNCTION outbox.trace_event IS
    'Returns the state of an event at each relay, at each webhook of its tenant, and at each inbox that has received it. kind '
    'is null if no relay knows the event.';

CREATE OR REPLACE FUNCTION outbox.trace_entity(entity_type text, entity_id text, since timestamptz DEFAULT NULL, max_events integer DEFAULT 10)
    RETURNS TABLE (event_id uuid, event_type text, created_at timestamptz, kind text, name text, state text, detail text, attempts integer, last_error text)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
    -- The log has an index on id, which is a clock in microseconds.
    first_id CONSTANT bigint := extract(epoch FROM least(greatest(since, 'epoch'), clock_timestamp())) * 1000000;
BEGIN
    IF $1 IS NULL OR $2 IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'entity_type and entity_id must not be null', HINT = 'Give both as the events have them.';
    END IF;
    IF max_events BETWEEN 1 AND 1000 IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'max_events must be from 1 to 1000', HINT = 'Query outbox.event for a longer history.';
    END IF;
    PERFORM outbox.warn_of_other_nodes();
    RETURN QUERY
    WITH found AS (
        -- Parked events outlive the log.
        (SELECT id, event_id, event_type, created_at, false AS is_copy FROM outbox.event
          WHERE entity_type = $1 AND entity_id = $2 AND id >= first_id AND headers ? 'outbox-replay' IS NOT TRUE
          ORDER BY id DESC LIMIT max_events)
        UNION
        SELECT id, event_id, event_type, created_at, headers ? 'outbox-replay' IS TRUE FROM outbox.parked
         WHERE entity_type = $1 AND entity_id = $2 AND id >= first_id
    ), latest AS MATERIALIZED (
        -- A replayed copy has the event_id of its original, and appears only in its place.
        SELECT * FROM (SELECT *, min(id) OVER (PARTITION BY event_id) AS lowest_id FROM found) AS numbered
         WHERE NOT is_copy OR id = lowest_id ORDER BY id DESC LIMIT max_events
    )
    SELECT e.event_id, e.event_type, e.created_at, t.kind, t.name, coalesce(t.state, 'left out'),
           CASE WHEN t.state IS NULL THEN 'no destination takes it' ELSE t.detail END, t.attempts, t.last_error
      FROM latest AS e LEFT JOIN LATERAL outbox.trace_destinations(e.event_id, e.id) WITH ORDINALITY AS t ON true
     ORDER BY e.id, t.ordinality;
    RETURN QUERY
    SELECT s.event_id, s.event_type, s.first_scheduled_at, NULL, NULL, 'scheduled', format('its time, %s', s.deliver_at), NULL::integer, NULL
      FROM outbox.scheduled_event AS s WHERE s.entity_type = $1 AND s.entity_id = $2 ORDER BY s.deliver_at, s.number LIMIT max_events;
END
$$;
COMMENT ON FUNCTION outbox.trace_entity IS
    'Returns outbox.trace_event() for the latest events of an entity, oldest first, and then its scheduled events. It scans the log '
    'back to since. Errors: invalid_parameter_value, null_value_not_allowed.';

-- The key is never cast to the type of its column, which could run a user's code with the rights of this function.
CREATE OR REPLACE FUNCTION outbox.trace_row(target regclass, key text, since timestamptz DEFAULT NULL, max_events integer DEFAULT 10)
    RETURNS TABLE (event_id uuid, event_type text, created_at timestamptz, kind text, name text, state text, detail text, attempts integer, last_error text)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    entity text;
    columns text[];
    is_uuid boolean[];
    given jsonb;
BEGIN
    IF target IS NULL OR key IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'target and key must not be null', HINT = 'Give a tracked table and the key of a row.';
    END IF;
    -- A trigger that was written manually may leave the entity and its key to their defaults.
    SELECT coalesce(r.rule ->> 'entity', c.relname), k.names, k.is_uuid INTO entity, columns, is_uuid
      FROM outbox.rules AS r JOIN pg_class AS c ON c.oid = r.target,
           LATERAL (SELECT array_agg(n.name #>> '{}' ORDER BY place), array_agg('uuid'::regtype IN (t.oid, t.typbasetype) ORDER BY place)
                      FROM jsonb_path_query(nullif(r.rule -> 'entity_id', 'null'), '$[*]') WITH ORDINALITY AS n (name, place)
                      LEFT JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attname = n.name #>> '{}'
                      LEFT JOIN pg_type AS t ON t.oid = a.atttypid) AS k (names, is_uuid)
     WHERE r.target = $1 OR r.target IN (SELECT relid FROM pg_partition_ancestors($1))
     LIMIT 1;
    IF NOT FOUND THEN
        RAISE undefined_object USING MESSAGE = format('table %s is not tracked', target),
              HINT = 'For custom events, and those of adopted or formerly tracked tables, use outbox.trace_entity().';
    END IF;

    BEGIN
        IF cardinality(columns) > 1 THEN
            given := key;
            IF jsonb_array_length(given) <> cardinality(columns) THEN
                RAISE invalid_parameter_value;
            END IF;
            SELECT '[' || string_agg(CASE WHEN is_uuid[place] THEN to_jsonb((value #>> '{}')::uuid) ELSE value END::text, ',' ORDER BY place) || ']'
              INTO key FROM jsonb_array_elements(given) WITH ORDINALITY AS e (value, place);
        ELSIF is_uuid[1] THEN
            key := key::uuid;
        END IF;
    EXCEPTION WHEN data_exception THEN
        RAISE invalid_parameter_value USING MESSAGE = format('invalid key for table %s: %s', target, left(key, 100)),
              HINT = CASE cardinality(columns) WHEN 1 THEN format('Give the UUID in column "%s".', columns[1])
                          ELSE format('Give a JSON array with the values of the columns %s.', to_jsonb(columns)) END;
    END;
    RETURN QUERY SELECT * FROM outbox.trace_entity(entity, key, since, max_events);
END
$$;
COMMENT ON FUNCTION outbox.trace_row IS
    'Returns outbox.trace_entity() for a row of a tracked table. A composite key is a JSON array. Errors: undefined_object, '
    'invalid_parameter_value.';

-- One set of calls for all kinds of destination. They have new names, because an overload of outbox.pause() or outbox.drain()
-- would capture existing calls and make grants by name ambiguous. They only change rows, so no handler or transform runs with
-- their rights.

CREATE OR REPLACE FUNCTION outbox.pause_destination(kind text, name text, reason text DEFAULT NULL) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM outbox.lock_destination(kind, name);
    IF outbox.resting_state(kind, name) = 'paused' THEN
        RAISE NOTICE '% "%" was already paused', kind, name;
        IF reason IS NULL THEN
            RETURN;     -- that keeps the earlier reason
        END IF;
    END IF;
    CASE kind
        WHEN 'relay' THEN PERFORM outbox.pause(name, reason);
        WHEN 'webhook' THEN
            PERFORM outbox.pause_webhook(name, reason);
            IF (SELECT deferred > 0 FROM outbox.webhooks AS w WHERE w.name = $2) THEN
                RAISE WARNING 'webhook "%" has deferred events, which are dropped if the log''s retention ends during the pause', name
                      USING HINT = 'Raise its max_backlog to store them.';
            END IF;
        WHEN 'inbox' THEN PERFORM outbox.pause_inbox(name, reason);
        WHEN 'pull' THEN
            UPDATE outbox.pull SET paused_at = clock_timestamp(), paused_by = session_user, pause_reason = reason WHERE target::text = name;
            PERFORM outbox.wake_workers();
    END CASE;
END
$$;
COMMENT ON FUNCTION outbox.pause_destination IS
    'Pauses a relay, webhook, inbox or pull at commit. Its events wait. Errors: undefined_object, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.resume_destination(kind text, name text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM outbox.lock_destination(kind, name);
    IF outbox.resting_state(kind, name) IS NULL THEN
        RAISE NOTICE '% "%" was not paused', kind, name;
    END IF;
    CASE kind
        WHEN 'relay' THEN PERFORM outbox.resume(name);
        WHEN 'webhook' THEN PERFORM outbox.resume_webhook(name);
        WHEN 'inbox' THEN PERFORM outbox.resume_inbox(name);
        WHEN 'pull' THEN
            UPDATE outbox.pull SET paused_at = NULL, paused_by = NULL, pause_reason = NULL, log_id = (SELECT log_id FROM outbox.installation)
             WHERE target::text = name;
            PERFORM outbox.wake_workers();
    END CASE;
    PERFORM outbox.warn_if_resting(kind, name);     -- the relay that serves all webhooks may still be paused
END
$$;
COMMENT ON FUNCTION outbox.resume_destination IS
    'Resumes a relay, webhook, inbox or pull that was paused, restored or disabled. Errors: undefined_object, '
    'invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.retry_now(kind text, name text) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    due bigint;
BEGIN
    CASE kind
        WHEN 'relay' THEN
            due := outbox.retry(name);
        WHEN 'webhook' THEN
            INSERT INTO outbox.webhook_change (webhook_id, retry, retry_now) VALUES (destination, false, true);
            due := (SELECT count(*) FROM outbox.webhook_delivery WHERE webhook_id = destination AND next_attempt_at IS NOT NULL);
        WHEN 'inbox' THEN
            -- The time failed_at also tells the worker to end its backoff.
            UPDATE outbox.inbox_parked SET next_attempt_at = least(next_attempt_at, failed_at, clock_timestamp())
             WHERE inbox_id = destination AND next_attempt_at IS NOT NULL;
            GET DIAGNOSTICS due = ROW_COUNT;
        WHEN 'pull' THEN
            PERFORM outbox.wake_workers();      -- that ends its backoff or its sleep
    END CASE;
    IF due = 0 THEN
        RAISE NOTICE '% "%" has no event that waits for a retry', kind, name USING HINT = 'Use outbox.resend() for dead letters.';
    END IF;
    PERFORM outbox.warn_if_resting(kind, name);
    RETURN due;
END
$$;
COMMENT ON FUNCTION outbox.retry_now IS
    'Makes the events of a relay, webhook or inbox that wait for a retry due now, and returns their number, without those that '
    'wait behind another. A pull reads its source now, and returns null. Errors: undefined_object, invalid_parameter_value.';

-- An event that stops a lane must be skippable even if its UUID was not recorded, which is worth a scan of the log.
CREATE OR REPLACE FUNCTION outbox.numbers_in_log(event_id uuid) RETURNS bigint[]
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT array_agg(id) FROM outbox.event AS e WHERE id = (SELECT outbox.event_number($1)) AND e.event_id = $1),
                    ARRAY(SELECT id FROM outbox.event AS e WHERE e.event_id = $1 AND outbox.table_without_ids() IS NOT NULL ORDER BY id))
$$;
COMMENT ON FUNCTION outbox.numbers_in_log IS 'Internal. Returns the ids of the events with this UUID, in ascending order.';

CREATE OR REPLACE FUNCTION outbox.skip_event(kind text, name text, event_id text, reason text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    destination CONSTANT bigint := outbox.lock_destination(kind, name);
    event CONSTANT uuid := CASE WHEN kind IN ('relay', 'webhook') THEN outbox.event_uuid(event_id) END;
    error CONSTANT text := concat_ws(': ', 'skipped by ' || session_user, reason);
    number bigint;
    is_skipped boolean := false;
BEGIN
    IF event_id IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'event_id must not be null', HINT = 'outbox.trace_row() finds the events of a row.';
    END IF;
    CASE kind
        WHEN 'relay' THEN
            FOREACH number IN ARRAY coalesce((SELECT array_agg(id ORDER BY id) FROM outbox.parked AS p
                                               WHERE relay_id = destination AND p.event_id = event AND (state = 'parked' OR blocking)),
                                             outbox.numbers_in_log(event)) LOOP
                BEGIN
                    PERFORM outbox.skip(name, number, coalesce(reason, 'no reason was given')) WHERE NOT outbox.is_dormant(destination::integer);
                    is_skipped := FOUND;
                    EXIT;
                EXCEPTION WHEN object_not_in_prerequisite_state THEN
                    NULL;   -- it is delivered or dead
                END;
            END LOOP;
        WHEN 'webhook' THEN
            -- Only the worker changes a pending delivery, so that no open transaction can stall it.
            INSERT INTO outbox.webhook_change (webhook_id, retry, skip, reason)
            SELECT destination, false, event, error FROM outbox.webhook_delivery AS d
             WHERE webhook_id = destination AND NOT dead AND event IN (message_id, d.event_id) LIMIT 1;
            is_skipped := FOUND;
            IF NOT is_skipped AND EXISTS (SELECT FROM outbox.webhook_deferred
                                           WHERE webhook_id = destination AND ids && (SELECT outbox.numbers_in_log(event))) THEN
                RAISE object_not_in_prerequisite_state USING MESSAGE = format('event %s still waits for room in the backlog of webhook "%s"', event, name),
                      HINT = 'Skip the event that blocks the backlog, or raise max_backlog first.';
            END IF;
        WHEN 'inbox' THEN
            UPDATE outbox.inbox_parked AS p SET state = 'dead', skipped = true, failed_at = clock_timestamp(), next_attempt_at = NULL, last_error = error
             WHERE inbox_id = destination AND state = 'parked' AND $3 = coalesce(message_id, '#' || id);
            is_skipped := FOUND;
        WHEN 'pull' THEN
            RAISE feature_not_supported USING MESSAGE = 'a pull has no pending events to skip', DETAIL = 'Its pending rows are at the source.',
                  HINT = 'Mark or delete the row there.';
    END CASE;
    IF NOT is_skipped THEN
        RAISE WARNING '% "%" has no pending event %', kind, name, left(event_id, 100) USING HINT = 'outbox.trace_event() shows where an event is.';
    ELSIF kind <> 'relay' THEN      -- outbox.skip() logs it
        RAISE LOG 'outbox_relay: event % of % "%" was skipped by %', event_id, kind, name, session_user
              USING DETAIL = coalesce(reason, 'No reason was given.');
    END IF;
    RETURN is_skipped;
END
$$;
COMMENT ON FUNCTION outbox.skip_event IS
    'Makes a pending event of a relay, webhook or inbox a dead letter, and releases its key. One that is in flight may still '
    'arrive. Returns false if it is not pending. Errors: undefined_object, invalid_parameter_value, null_value_not_allowed, '
    'feature_not_supported for a pull.';

CREATE OR REPLACE FUNCTION outbox.relay_to_drain(kind text, name text) RETURNS text
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF kind = 'relay' THEN
        RETURN name;
    ELSIF kind <> 'webhook' THEN
        RAISE invalid_parameter_value USING MESSAGE = format('a destination of kind "%s" cannot be drained', kind),
              HINT = 'Use relay or webhook. The pending events of an inbox or pull are on another server.';
    ELSIF NOT EXISTS (SELECT FROM outbox.webhook AS w WHERE w.name = $2) THEN
        RAISE undefined_object USING MESSAGE = format('webhook "%s" does not exist', name), HINT = 'outbox.webhooks lists the webhooks.';
    END IF;
    RETURN (SELECT r.name FROM outbox.relay AS r WHERE outbox.relay_kind(options) = 'webhooks');
END
$$;
COMMENT ON FUNCTION outbox.relay_to_drain IS 'Internal. Returns the relay that reads the log for a destination.';

-- Without a SET clause: a procedure that has one cannot end its transactions.
CREATE OR REPLACE PROCEDURE outbox.drain_destination(kind text, name text, timeout interval DEFAULT '1 minute')
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_drain_destination';
COMMENT ON PROCEDURE outbox.drain_destination IS
    'Waits until every event that was committed before the call is delivered or dead at a webhook, or settled at a relay. '
    'Errors: object_not_in_prerequisite_state on timeout, active_sql_transaction inside a transaction block or function, '
    'undefined_object, invalid_parameter_value.';
-- The history of the last day. The keeper samples the counters once a minute, and writes only those that have changed, so
-- an idle database writes nothing. Each destination keeps its last sample, from which the next one counts.

-- The counters of the relay outbox.webhooks include those of all webhooks, so a sum must leave the webhooks out.
CREATE OR REPLACE VIEW outbox.destination_counters (kind, id, name, delivered, failed, backlog, counted_since, is_active) AS
    SELECT 'relay', relay_id::bigint, relay, sum(confirmed)::bigint, sum(refused + returned)::bigint,
           (coalesce(sum(backlog + parked), 0)
            + (SELECT coalesce(sum(w.backlog), 0) FROM outbox.webhooks AS w WHERE relay = 'outbox.webhooks'))::bigint,
           min(counted_since), true
      FROM outbox.stats() JOIN (SELECT relay_id, name FROM outbox.relay) AS r ON r.name = relay
     WHERE state <> 'unused' GROUP BY relay_id, relay
    UNION ALL
    SELECT 'webhook', webhook_id, name, delivered, failed, backlog, to_timestamp(webhook_id / 1000000.0), state = 'active'
      FROM outbox.webhooks
    UNION ALL
    SELECT 'inbox', inbox_id::bigint, inbox, handled, failed, parked, created_at, true
      FROM outbox.inbox_stats() JOIN outbox.inbox AS i ON i.name = inbox
    UNION ALL
    SELECT 'pull', pull_id::bigint, source, pulled, errors, 0, created_at, true
      FROM outbox.pull_stats() JOIN outbox.pull ON target::text = source;
COMMENT ON VIEW outbox.destination_counters IS 'Internal. The counters that outbox.history() follows.';

-- The active webhooks share 100 samples a minute, and so do the others. With more, their periods are longer.
-- A first sample covers the destination's whole life. It counts nothing if that is long, because the counts have no times.
-- A relay's totals also fall when it loses lanes, so only its counted_since shows a reset.
-- What was counted just before a restart has no sample yet, so the next one reaches back to the last.
CREATE OR REPLACE FUNCTION outbox.next_samples(elapsed interval, kinds text[], only_name text)
    RETURNS TABLE (sample outbox.sample, due_at timestamptz, is_active boolean)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS $$
#variable_conflict use_column
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    active_minutes numeric;
    other_minutes numeric;
BEGIN
    SELECT ceil(count(*) FILTER (WHERE state = 'active') / 100.0), ceil(count(*) FILTER (WHERE state <> 'active') / 100.0)
      INTO active_minutes, other_minutes FROM outbox.webhooks WHERE 'webhook' = ANY (kinds);
    RETURN QUERY
    SELECT ROW(c.kind, c.id, at,
               CASE WHEN last.until IS NULL THEN greatest(c.counted_since, at - longest_first)
                    WHEN last.until < pg_postmaster_start_time() AND last.until > at - interval '10 minutes' THEN last.until
                    ELSE greatest(last.until, at - greatest(elapsed, period)) END,
               CASE WHEN from_zero THEN c.delivered ELSE greatest(c.delivered - last.total_delivered, 0) END,
               CASE WHEN from_zero THEN c.failed ELSE greatest(c.failed - last.total_failed, 0) END,
               c.backlog, c.delivered, c.failed, c.counted_since)::outbox.sample,
           coalesce(last.until + period - interval '1 minute', '-infinity'), c.is_active
      FROM outbox.destination_counters AS c
      LEFT JOIN LATERAL (SELECT * FROM outbox.sample AS s WHERE (s.kind, s.id) = (c.kind, c.id)
                          ORDER BY s.until DESC LIMIT 1) AS last ON true,
           LATERAL (SELECT interval '1 minute' * CASE WHEN c.kind <> 'webhook' THEN 1
                                                      WHEN c.is_active THEN active_minutes ELSE other_minutes END) AS p (period),
           LATERAL (SELECT period + interval '1 hour') AS l (longest_first),
           LATERAL (SELECT CASE WHEN last.until IS NULL THEN c.counted_since > at - longest_first
                                WHEN c.kind = 'relay' THEN c.counted_since IS DISTINCT FROM last.counted_since
                                ELSE c.delivered < last.total_delivered OR c.failed < last.total_failed END) AS z (from_zero)
     WHERE c.kind = ANY (kinds) AND (only_name IS NULL OR c.name = only_name)
       AND (from_zero AND c.delivered + c.failed > 0
            OR (c.delivered, c.failed, c.backlog) IS DISTINCT FROM (last.total_delivered, last.total_failed, last.backlog));
END
$$;
COMMENT ON FUNCTION outbox.next_samples IS
    'Internal. Returns what has changed since each destination''s last sample. elapsed is the time since the keeper last looked.';

CREATE OR REPLACE FUNCTION outbox.record_history(elapsed interval) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    INSERT INTO outbox.sample
    SELECT (sample).* FROM outbox.next_samples(elapsed, '{relay, inbox, pull}', NULL)
    UNION ALL
    SELECT (sample).* FROM (SELECT sample, row_number() OVER (PARTITION BY is_active ORDER BY due_at) AS turn
                              FROM outbox.next_samples(elapsed, '{webhook}', NULL) WHERE due_at < (sample).until) AS due
     WHERE turn <= 100
        ON CONFLICT DO NOTHING;

    -- The newest sample that is older than a day stays, because it has the backlog with which the day began.
    -- The limit keeps the keeper from being busy for long after the server has been down.
    DELETE FROM outbox.sample WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM outbox.sample AS s
         WHERE until < now() - interval '1 day'
           AND (EXISTS (SELECT FROM outbox.sample AS later
                         WHERE (later.kind, later.id) = (s.kind, s.id) AND later.until > s.until
                           AND later.until < now() - interval '1 day')
                OR (kind, id) NOT IN (SELECT kind, id FROM outbox.destination_state))
         LIMIT 10000));
$$;
COMMENT ON FUNCTION outbox.record_history IS 'Internal. Stores the samples that are due, and deletes those that are no longer needed.';

CREATE OR REPLACE FUNCTION outbox.history(kind text DEFAULT NULL, name text DEFAULT NULL)
    RETURNS TABLE (since timestamptz, until timestamptz, delivered bigint, failed bigint, backlog bigint)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
#variable_conflict use_column
DECLARE
    kinds CONSTANT text[] := CASE WHEN $1 IS NULL THEN '{relay, inbox, pull}' ELSE ARRAY[$1] END;
    ids CONSTANT bigint[] := ARRAY(SELECT id FROM outbox.destination_state WHERE kind = ANY (kinds) AND ($2 IS NULL OR name = $2));
BEGIN
    IF ($1 IS NULL) <> ($2 IS NULL) OR $1 IS NOT NULL AND ids = '{}' THEN
        RAISE undefined_object USING MESSAGE = format('%s "%s" does not exist', coalesce($1, 'destination'), $2),
              HINT = 'Give a kind and a name from outbox.destinations, or neither for the sum of all.';
    END IF;
    -- A backlog lasts until its destination's next sample, so the sum adds up the changes.
    RETURN QUERY
    SELECT since, until, sum(delivered)::bigint, sum(failed)::bigint, (sum(sum(growth)) OVER (ORDER BY until))::bigint
      FROM (SELECT *, backlog - lag(backlog, 1, 0::bigint) OVER (PARTITION BY kind, id ORDER BY until) AS growth
              FROM (SELECT * FROM outbox.sample WHERE kind = ANY (kinds) AND id = ANY (ids)
                    UNION ALL
                    SELECT (sample).* FROM outbox.next_samples('1 minute', kinds, $2) WHERE NOT pg_is_in_recovery()
                   ) AS samples) AS changes
     GROUP BY until, since ORDER BY until, since;
END
$$;
COMMENT ON FUNCTION outbox.history IS
    'Returns the deliveries, failures and backlog of a destination in the last day, or their sums for all. Errors: undefined_object.';

-- The configuration as one JSON document.

-- One row per entry of the document. A webhook's URL can have secrets anywhere, and so can a command.
CREATE OR REPLACE FUNCTION outbox.config_entries() RETURNS TABLE (section text, name text, entry jsonb, secrets jsonb)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET timezone = 'UTC' AS $$
    SELECT 'relays', name, options || CASE WHEN paused THEN jsonb_build_object('paused', coalesce(pause_reason, '')) ELSE '{}' END, '{}'::jsonb
      FROM outbox.relay WHERE outbox.relay_kind(options) <> 'webhooks'
    UNION ALL
    SELECT 'relays', 'default', '{}', '{}'
     WHERE NOT EXISTS (SELECT FROM outbox.dropped_default) AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')
    UNION ALL
    SELECT 'webhooks', name,
           options - 'headers' || CASE WHEN paused_at IS NOT NULL THEN jsonb_build_object('paused', coalesce(pause_reason, ''))
                                       WHEN disabled_at IS NOT NULL THEN '{"paused": "disabled after failures"}' ELSE '{}' END,
           jsonb_build_object('url', url, 'headers', options -> 'headers', 'auth', auth,
                              'secret', coalesce(secret_text, 'whsec_' || encode(secret, 'base64')))
           || CASE WHEN old_secret_until > now()
                   THEN jsonb_build_object('old_secret', 'whsec_' || replace(encode(old_secret, 'base64'), E'\n', ''), 'old_secret_until', old_secret_until)
                   ELSE '{}' END
      FROM outbox.webhook LEFT JOIN outbox.webhook_state USING (webhook_id)
    UNION ALL
    SELECT 'inboxes', name, options || CASE WHEN paused_at IS NOT NULL THEN jsonb_build_object('paused', coalesce(pause_reason, '')) ELSE '{}' END, '{}'
      FROM outbox.inbox
    UNION ALL
    SELECT 'schemas', name, schema, '{}'
      FROM (SELECT DISTINCT ON (name) * FROM outbox.schema_history WHERE source = 'emit' ORDER BY name, version DESC) AS newest
     WHERE schema IS NOT NULL
    UNION ALL
    SELECT 'archive', '', options - 'command', options - 'table' FROM outbox.archive
$$;
COMMENT ON FUNCTION outbox.config_entries IS 'Internal. Lists the entries of the configuration, each with its secrets apart.';

CREATE OR REPLACE FUNCTION outbox.export_config(secrets boolean DEFAULT false) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT '{"relays": {}, "webhooks": {}, "inboxes": {}, "schemas": {}, "archive": null}'
           || coalesce(jsonb_object_agg(section, CASE section WHEN 'archive' THEN entries -> '' ELSE entries END), '{}')
      FROM (SELECT section, jsonb_object_agg(name, CASE WHEN $1 THEN entry || e.secrets ELSE entry END) AS entries
              FROM outbox.config_entries() AS e GROUP BY section) AS sections
$$;
COMMENT ON FUNCTION outbox.export_config IS
    'Returns the relays, webhooks, inboxes, registered schemas and archive setting as one document for outbox.apply_config().';

CREATE OR REPLACE FUNCTION outbox.apply_webhook_secrets(name text, entry jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF entry ? 'old_secret' AND NOT (entry ? 'secret' AND entry ->> 'old_secret_until' IS NOT NULL) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'invalid secret', HINT = '"old_secret" needs "secret" and "old_secret_until".';
    END IF;
    IF entry ? 'secret' THEN
        PERFORM outbox.lock_webhook(name);
        UPDATE outbox.webhook AS w
           SET secret = outbox.webhook_key(entry -> 'secret'), secret_text = entry ->> 'secret', old_secret = outbox.webhook_key(entry -> 'old_secret'),
               old_secret_until = CASE WHEN entry ? 'old_secret' THEN (entry ->> 'old_secret_until')::timestamptz END
         WHERE w.name = $1;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.apply_webhook_secrets IS
    'Internal. Sets the signing secrets that an entry of outbox.apply_config() has.';

-- Only the public functions change anything here, so an entry gets the same checks as a call. `old` and `new` are null
-- for an entry that is to be created or dropped.
CREATE OR REPLACE FUNCTION outbox.apply_config_entry(section text, name text, old jsonb, new jsonb) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    no_options CONSTANT text[] := CASE section WHEN 'webhooks' THEN '{paused, secret, old_secret, old_secret_until}' ELSE '{paused}' END;
    options CONSTANT jsonb := new - no_options;
    -- An option that the entry lacks returns to its default.
    changes CONSTANT jsonb := (SELECT coalesce(jsonb_object_agg(key, NULL), '{}') FROM jsonb_object_keys(old - no_options) AS key) || options;
    starts_paused CONSTANT boolean := old IS NULL AND new -> 'paused' NOT IN ('null', 'false', '"false"');
    pause_reason CONSTANT text := nullif(nullif(new -> 'paused', 'true') #>> '{}', '');
    undelivered bigint;
BEGIN
    IF new IS NULL THEN
        undelivered := CASE section WHEN 'relays' THEN (SELECT sum(backlog) FROM outbox.stats() WHERE relay = name)
                                    WHEN 'webhooks' THEN (SELECT backlog + dead FROM outbox.webhooks AS w WHERE w.name = $2) END;
        IF undelivered > 0 THEN
            RAISE WARNING 'dropping %."%" discards % of its events', section, name, undelivered;
        END IF;
        undelivered := (SELECT sum(backlog) FROM outbox.stats() WHERE section = 'webhooks' AND relay = 'outbox.webhooks');
        IF undelivered > 0 THEN
            RAISE WARNING 'dropping webhooks."%" discards its share of the % events in the relay "outbox.webhooks"', name, undelivered;
        END IF;
    END IF;
    CASE section
    WHEN 'schemas' THEN
        PERFORM outbox.register_schema(name, new);
    WHEN 'archive' THEN
        IF new = '{}' THEN
            RAISE invalid_parameter_value USING MESSAGE = 'the archive has no "table" or "command"',
                  HINT = 'outbox.export_config(secrets => true) includes the command.';
        END IF;
        PERFORM outbox.archive_to(new);
    WHEN 'relays' THEN
        IF name = 'outbox.webhooks' THEN
            RAISE reserved_name USING MESSAGE = 'the name is reserved', HINT = 'Put webhooks into the section "webhooks".';
        ELSIF outbox.relay_kind(old) <> 'broker' AND outbox.relay_kind(jsonb_strip_nulls(new)) = 'broker' THEN
            RAISE invalid_parameter_value
                USING MESSAGE = format('the entry has no "%s", so the relay would publish to a broker instead', outbox.relay_kind(old)),
                      HINT = format('An entry lists all options. To remove the %s, use outbox.alter_relay().', outbox.relay_kind(old));
        END IF;
        PERFORM outbox.drop_relay(name) WHERE new IS NULL;
        PERFORM outbox.create_relay(name, options) WHERE old IS NULL;
        PERFORM outbox.alter_relay(name, changes) WHERE options <> old - no_options;
        PERFORM outbox.pause(name, pause_reason) WHERE starts_paused;
    WHEN 'inboxes' THEN
        PERFORM outbox.drop_inbox(name) WHERE new IS NULL;
        PERFORM outbox.create_inbox(name, options) WHERE old IS NULL;
        PERFORM outbox.alter_inbox(name, changes) WHERE options <> old - no_options;
        PERFORM outbox.pause_inbox(name, pause_reason) WHERE starts_paused;
    WHEN 'webhooks' THEN
        IF new IS NOT NULL AND new ->> 'url' IS NULL THEN
            RAISE invalid_parameter_value USING MESSAGE = 'the webhook has no "url"', HINT = 'outbox.export_config(secrets => true) includes it.';
        END IF;
        PERFORM outbox.drop_webhook(name) WHERE new IS NULL;
        PERFORM outbox.create_webhook(name, options ->> 'url', options - 'url') WHERE old IS NULL;
        -- A URL among the changes also retries the backlog, and enables a disabled webhook.
        PERFORM outbox.alter_webhook(name, CASE WHEN new -> 'url' = old -> 'url' THEN changes - 'url' ELSE changes END)
          WHERE options <> old - no_options;
        PERFORM outbox.apply_webhook_secrets(name, new);
        PERFORM outbox.pause_webhook(name, pause_reason) WHERE starts_paused;
    END CASE;
END
$$;
COMMENT ON FUNCTION outbox.apply_config_entry IS 'Internal. Creates, alters or drops one entry for outbox.apply_config().';

-- What the document asks for, beside what exists, in the order in which to apply it.
CREATE OR REPLACE FUNCTION outbox.config_differences(config jsonb, prune boolean) RETURNS TABLE (section text, name text, old jsonb, new jsonb)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH given AS (
        SELECT s.key AS section, e.key AS name, e.value AS entry
          FROM jsonb_each(jsonb_strip_nulls(jsonb_build_object('archive', jsonb_build_object('', config -> 'archive'))) || config - 'archive') AS s,
               jsonb_each(s.value) AS e
    )
    SELECT section, name, old, new
      FROM given FULL JOIN outbox.config_entries() AS present USING (section, name),
           -- A handler or transform keeps its role, which would otherwise default to the superuser who calls this.
           LATERAL (SELECT CASE WHEN section <> 'schemas' AND present.entry ? 'role' AND coalesce(given.entry ->> 'role', '') = ''
                                     AND coalesce(given.entry ->> 'handler', given.entry ->> 'transform') IS NOT NULL
                                THEN given.entry || jsonb_build_object('role', present.entry -> 'role')
                                ELSE given.entry END) AS r (wanted),
           -- Secrets that the entry lacks are kept. An old secret belongs to its successor.
           LATERAL (SELECT present.entry || present.secrets,
                           CASE WHEN present.entry IS NULL THEN wanted
                                WHEN section = 'archive' AND wanted <> '{}' THEN wanted
                                WHEN section IN ('relays', 'inboxes') THEN wanted - 'start'
                                WHEN wanted -> 'secret' <> present.secrets -> 'secret'
                                THEN present.secrets - '{old_secret, old_secret_until}'::text[] || wanted
                                ELSE present.secrets || wanted END) AS e (old, new)
     WHERE (given.entry IS NOT NULL OR prune AND config ? section)
       AND CASE section WHEN 'schemas' THEN old IS DISTINCT FROM new ELSE old - 'paused' IS DISTINCT FROM new - 'paused' END
     ORDER BY new IS NULL, array_position('{schemas, relays, webhooks, inboxes, archive}', section), name
$$;
COMMENT ON FUNCTION outbox.config_differences IS 'Internal. Lists the entries that outbox.apply_config() has to look at.';

-- The relay `default` always exists, so its entry decides whether it is paused only while nobody has decided that yet.
-- Returns the action, if any.
CREATE OR REPLACE FUNCTION outbox.apply_config_to_default(paused jsonb) RETURNS text
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    relay CONSTANT outbox.relay := (SELECT r FROM outbox.relay AS r WHERE name = 'default');
    -- A row from a dump of 1.2 has no guarded_at, so it is read as the update script reads it.
    is_guarded CONSTANT boolean := relay.paused AND coalesce(relay.guarded_at = relay.paused_at, relay.paused_by = 'the migration guard');
    is_untouched CONSTANT boolean := CASE WHEN relay.relay_id IS NULL THEN NOT EXISTS (SELECT FROM outbox.dropped_default)
                                          ELSE relay.options = '{}' AND relay.paused_at IS NULL AND relay.resumed_at IS NULL
                                               AND NOT EXISTS (SELECT FROM outbox.progress WHERE relay_id = relay.relay_id) END;
BEGIN
    UPDATE outbox.installation SET restored = false WHERE restored;
    IF paused NOT IN ('null', 'false', '"false"') AND (is_guarded OR is_untouched) THEN
        PERFORM outbox.pause('default', nullif(nullif(paused, 'true') #>> '{}', ''));
        RETURN 'paused';
    ELSIF is_guarded THEN
        PERFORM outbox.resume('default');
        RETURN 'resumed';
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION outbox.apply_config_to_default IS
    'Internal. Pauses or resumes a new relay "default" for outbox.apply_config().';

CREATE OR REPLACE FUNCTION outbox.apply_config(config jsonb, dry_run boolean DEFAULT false, prune boolean DEFAULT false)
    RETURNS TABLE (section text, name text, action text, changed text[])
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
    max_entries CONSTANT integer := 20000;
    before jsonb;
    item record;
    current_entry text;
    wrong text;
    error_detail text;
    error_hint text;
    is_rolling_back boolean := false;
BEGIN
    IF jsonb_typeof(config) IS DISTINCT FROM 'object' OR dry_run IS NULL OR prune IS NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox.apply_config() needs a JSON object, and no null argument',
              HINT = 'outbox.export_config() shows the format.';
    END IF;
    wrong := (SELECT min(key) FROM jsonb_each(config)
               WHERE key <> ALL ('{relays, webhooks, inboxes, schemas, archive}')
                  OR jsonb_typeof(value) <> 'object' AND (key, value) <> ('archive', 'null'));
    wrong := coalesce(wrong, (SELECT min(s.key || '"."' || e.key) FROM jsonb_each(config - 'archive') AS s, jsonb_each(s.value) AS e
                               WHERE wrong IS NULL AND jsonb_typeof(e.value) <> 'object'));
    IF wrong IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = format('"%s" is invalid in the configuration', left(wrong, 200)),
              HINT = '"relays", "webhooks", "inboxes" and "schemas" map names to objects. "archive" is an object or null.';
    END IF;
    IF (SELECT count(*) FROM jsonb_each(config - 'archive'), jsonb_object_keys(value)) > max_entries THEN
        RAISE program_limit_exceeded USING MESSAGE = format('the configuration has more than %s entries', max_entries), HINT = 'Apply it in parts.';
    END IF;
    LOCK outbox.installation IN SHARE UPDATE EXCLUSIVE MODE; -- one call at a time
    before := outbox.export_config(true);

    -- A dry run makes the same changes, and rolls them back.
    BEGIN
        IF config -> 'relays' ? 'default' THEN
            RETURN QUERY
            SELECT 'relays', 'default', done, NULL::text[] FROM outbox.apply_config_to_default(config #> '{relays, default, paused}') AS done
             WHERE done IS NOT NULL;
        END IF;
        FOR item IN SELECT * FROM outbox.config_differences(config, prune) LOOP
            current_entry := concat(item.section, '."' || nullif(left(item.name, 100), '') || '"');
            PERFORM outbox.apply_config_entry(item.section, item.name, item.old, item.new);
        END LOOP;
        current_entry := NULL;
        -- The result compares stored forms, because different spellings can mean the same.
        RETURN QUERY
        SELECT section, nullif(name, ''), CASE WHEN was IS NULL THEN 'created' WHEN now IS NULL THEN 'dropped' ELSE 'altered' END, keys
          FROM outbox.config_differences(before, true) AS undo (section, name, now, was),
               LATERAL (SELECT array_agg(key ORDER BY key) FROM jsonb_object_keys(was || now) AS key
                         WHERE was -> key IS DISTINCT FROM now -> key AND (key <> 'paused' OR section = 'schemas')) AS k (keys);
        IF dry_run THEN
            is_rolling_back := true;
            RAISE transaction_rollback;
        END IF;
    EXCEPTION WHEN OTHERS THEN
        IF is_rolling_back THEN
            RETURN;
        ELSIF current_entry IS NULL THEN
            RAISE;
        END IF;
        GET STACKED DIAGNOSTICS error_detail = PG_EXCEPTION_DETAIL, error_hint = PG_EXCEPTION_HINT;
        RAISE '%: %', current_entry, SQLERRM
              USING ERRCODE = SQLSTATE, DETAIL = concat_ws(' ', nullif(error_detail, ''), 'Nothing was changed.'),
                    HINT = coalesce(nullif(error_hint, ''), 'Correct the entry, and apply the configuration again.');
    END;
END
$$;
COMMENT ON FUNCTION outbox.apply_config IS
    'Makes the configuration match a document of outbox.export_config(), and returns the changes. It drops entries only with '
    'prune.';

-- A Citus cluster, in which each node delivers the events of its own shards. The workers get their configuration from
-- the coordinator, and report their problems to it. Only PL/pgSQL calls Citus's functions, which may not exist.

CREATE OR REPLACE FUNCTION outbox.is_citus_coordinator() RETURNS boolean
    LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF to_regclass('pg_catalog.pg_dist_local_group') IS NULL THEN
        RETURN false;
    END IF;
    RETURN (SELECT groupid = 0 FROM pg_dist_local_group);
END
$$;
COMMENT ON FUNCTION outbox.is_citus_coordinator IS 'Internal. Whether this database is the coordinator of a Citus cluster.';

-- Citus copies neither user mappings, nor the privileges on an extension's objects, nor servers that are older than itself.
CREATE OR REPLACE FUNCTION outbox.shared_objects() RETURNS TABLE (step integer, name text, create_command text, drop_command text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH servers AS (
        SELECT s.* FROM pg_foreign_server AS s JOIN pg_foreign_data_wrapper AS w ON w.oid = srvfdw WHERE fdwname = 'outbox_relay'
    ), members AS (
        SELECT classid, objid FROM pg_depend JOIN pg_extension AS e ON e.oid = refobjid
         WHERE extname = 'outbox_relay' AND refclassid = 'pg_extension'::regclass AND deptype = 'e'
    ), guarded (object, owner, acl) AS (
        SELECT 'SCHEMA outbox', nspowner, nspacl FROM pg_namespace WHERE nspname = 'outbox'
        UNION ALL
        SELECT 'ROUTINE ' || oid::regprocedure, proowner, coalesce(proacl, acldefault('f', proowner))
          FROM pg_proc WHERE (tableoid, oid) IN (TABLE members)
        UNION ALL
        SELECT 'TABLE ' || oid::regclass, relowner, relacl FROM pg_class WHERE (tableoid, oid) IN (TABLE members) AND relkind <> 'S'
    ), with_options (step, name, clause, options) AS (
        SELECT 1, format('SERVER %I', srvname), ' FOREIGN DATA WRAPPER outbox_relay', srvoptions FROM servers
        UNION ALL
        SELECT 2, format('USER MAPPING FOR %s SERVER %I', coalesce(nullif(umuser, 0)::regrole::text, 'PUBLIC'), srvname), '', umoptions
          FROM pg_user_mapping JOIN servers AS s ON s.oid = umserver
    )
    SELECT step, name,
           concat('CREATE ', name, clause,
                  (SELECT ' OPTIONS (' || string_agg(format('%I %L', option_name, option_value), ', ' ORDER BY option_name COLLATE "C") || ')'
                     FROM pg_options_to_table(options))),
           concat('DROP ', name, CASE step WHEN 1 THEN ' CASCADE' END)
      FROM with_options
    UNION
    SELECT 3, concat(what, ' TO ', role), concat('GRANT ', what, ' TO ', role), concat('REVOKE ', what, ' FROM ', role, ' CASCADE')
      FROM guarded, aclexplode(acl),
           LATERAL (SELECT privilege_type || ' ON ' || object, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')) AS g (what, role)
     WHERE grantee <> owner
$$;
COMMENT ON FUNCTION outbox.shared_objects IS
    'Internal. Lists the servers, user mappings and privileges that all nodes of a Citus cluster must have, in the order of their creation.';

-- Inboxes stay on one node, because each node would only recognize its own duplicates.
CREATE OR REPLACE FUNCTION outbox.shared_config() RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object('config', outbox.export_config(true) - '{inboxes, archive}'::text[],
                              'objects', (SELECT jsonb_agg(o ORDER BY step) FROM outbox.shared_objects() AS o))
$$;
COMMENT ON FUNCTION outbox.shared_config IS 'Internal. Returns what outbox.distribute_config() copies, with its secrets.';

-- A node is paused separately, and an old signing secret expires by each node's clock.
CREATE OR REPLACE FUNCTION outbox.shared_config_hash() RETURNS text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT encode(sha256(convert_to(string_agg(line, E'\n' ORDER BY line COLLATE "C"), 'UTF8')), 'hex')
      FROM (SELECT jsonb_build_array(section, name, jsonb_strip_nulls(entry || secrets) - '{paused, old_secret, old_secret_until}'::text[])::text
              FROM outbox.config_entries() WHERE section NOT IN ('inboxes', 'archive')
            UNION ALL
            SELECT create_command FROM outbox.shared_objects()) AS lines (line)
$$;
COMMENT ON FUNCTION outbox.shared_config_hash IS 'Internal. Returns a value that is equal on nodes with the same configuration.';

-- The worker fetches the document itself. So secrets travel as the result of a query, and never in the text of a
-- statement, which both nodes would show and might log.
CREATE OR REPLACE FUNCTION outbox.fetch_shared_config() RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answer record;
    wanted jsonb;
    item record;
    changes jsonb := '[]';
    undelivered CONSTANT jsonb := (SELECT jsonb_object_agg(concat(kind, 's/', name), backlog + dead) FROM outbox.destinations);
BEGIN
    SELECT * INTO answer FROM run_command_on_coordinator('SELECT outbox.shared_config()');
    IF NOT answer.success THEN
        RAISE connection_failure USING MESSAGE = format('could not read the configuration of the coordinator: %s', answer.result);
    END IF;
    wanted := answer.result;
    PERFORM set_config('citus.enable_ddl_propagation', 'off', true);
    FOR item IN SELECT * FROM outbox.shared_objects()
                 WHERE create_command NOT IN (SELECT jsonb_array_elements(wanted -> 'objects') ->> 'create_command') ORDER BY step DESC LOOP
        EXECUTE item.drop_command;
        changes := changes || jsonb_build_object('section', 'objects', 'name', item.name, 'action', 'dropped');
    END LOOP;
    FOR item IN SELECT * FROM jsonb_to_recordset(wanted -> 'objects') AS o (step integer, name text, create_command text)
                 WHERE create_command NOT IN (SELECT create_command FROM outbox.shared_objects()) ORDER BY step LOOP
        BEGIN
            EXECUTE item.create_command;
        EXCEPTION WHEN OTHERS THEN      -- the context of the original error has the password
            RAISE '%: %', item.name, SQLERRM USING ERRCODE = SQLSTATE;
        END;
        changes := changes || jsonb_build_object('section', 'objects', 'name', item.name, 'action', 'created');
    END LOOP;
    RETURN changes || (SELECT coalesce(jsonb_agg(to_jsonb(c) || jsonb_build_object('undelivered', undelivered -> concat(section, '/', name))), '[]')
                         FROM outbox.apply_config(wanted -> 'config', prune => true) AS c);
END
$$;
COMMENT ON FUNCTION outbox.fetch_shared_config IS
    'Internal. Makes the configuration of this Citus worker equal to the coordinator''s, and returns the changes.';

CREATE OR REPLACE FUNCTION outbox.distribute_config() RETURNS TABLE (node text, section text, name text, action text, changed text[])
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answer record;
    undelivered bigint;
BEGIN
    IF NOT outbox.is_citus_coordinator() THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'this database is not the coordinator of a Citus cluster',
              HINT = 'Call the function there. For other databases, use outbox.export_config() and outbox.apply_config().';
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        RAISE active_sql_transaction USING MESSAGE = 'outbox.distribute_config() cannot run in a transaction that has made changes',
              DETAIL = 'The workers read the committed configuration.', HINT = 'Commit first.';
    END IF;
    FOR answer IN SELECT * FROM run_command_on_workers('SELECT outbox.fetch_shared_config()') ORDER BY nodename, nodeport LOOP
        node := concat(answer.nodename, ':', answer.nodeport);
        IF NOT answer.success THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = format('could not configure node %s: %s', node, answer.result),
                  DETAIL = 'That node is unchanged, but others may have been configured.',
                  HINT = 'Correct the cause, and call the function again. If the node lacks the extension, run CREATE EXTENSION IF NOT EXISTS outbox_relay here.';
        END IF;
        FOR section, name, action, changed, undelivered IN
            SELECT * FROM jsonb_to_recordset(answer.result::jsonb) AS c (section text, name text, action text, changed text[], undelivered bigint)
        LOOP
            IF action = 'dropped' AND undelivered > 0 THEN
                RAISE WARNING 'dropping %."%" has discarded % of its events on node %', section, name, undelivered, node;
            END IF;
            RETURN NEXT;
        END LOOP;
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.distribute_config IS
    'Gives every Citus worker the destinations, secrets, schemas and privileges of this coordinator, and returns the changes. '
    'Errors: object_not_in_prerequisite_state, active_sql_transaction.';

-- The status of destinations. Only this file judges them: outbox.problems(), the metrics and the console read the result.
--
-- A destination is stalled if it delivers nothing on some route. That is degraded within seconds, and failing once events are
-- late. A bad event among good ones is never failing, and neither are the events of its key that wait behind it.

CREATE OR REPLACE FUNCTION outbox.lane_outcomes(id integer, lane integer)
    RETURNS TABLE (failing_since timestamptz, outage_since timestamptz, succeeded_at timestamptz, delivered_at timestamptz)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lane_outcomes';
COMMENT ON FUNCTION outbox.lane_outcomes IS
    'Internal. The times of the failure policy of a lane or inbox, and about when its worker last delivered on any route. '
    'outage_since is null while only events fail that had failed before the last success.';

-- A few bad events in a row look like an outage until the next success.
CREATE OR REPLACE FUNCTION outbox.is_stalled(failing_since timestamptz, outage_since timestamptz, blocks_events boolean) RETURNS boolean
    LANGUAGE sql
    RETURN (coalesce(outage_since, CASE WHEN blocks_events THEN failing_since END) < clock_timestamp() - interval '2 seconds') IS TRUE;
COMMENT ON FUNCTION outbox.is_stalled IS
    'Internal. Whether nothing has succeeded for a while, because of an outage, or of a failing event that others wait behind.';

CREATE OR REPLACE FUNCTION outbox.lane_status(max_delay interval, lanes outbox.stat_relay[]) RETURNS SETOF outbox.status
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH lanes AS MATERIALIZED (
        SELECT s.*, o.*, r.relay_id, r.lanes, greatest(r.created_at, r.resumed_at) AS started_at, outbox.relay_kind(r.options) AS kind,
               f.failures, f.last_at AS failed_at, f.cause,
               coalesce(s.state = 'backing off' AND f.last_at >= s.last_error_at, false) AS lacks_sender,
               -- delivered_at is noted late, so it can follow a failure of the same batch.
               max(greatest(succeeded_at, delivered_at - interval '1 second')) OVER (PARTITION BY s.relay) > failing_since AS others_flow
          FROM unnest($2) AS s
          LEFT JOIN outbox.relay AS r ON r.name = s.relay
          LEFT JOIN outbox.lane_outcomes(r.relay_id, s.lane) AS o ON true
          LEFT JOIN outbox.sender_failures() AS f ON (f.relay_id, f.lane) = (r.relay_id, s.lane)
    ), parked AS (
        SELECT relay_id, lane, sum(events)::bigint AS events, min(oldest) AS oldest, max(newest) FILTER (WHERE is_refused AND events > 1) AS blocked_at
          FROM (SELECT relay_id, CASE r.lanes WHEN 1 THEN 0 ELSE outbox.lane_of_key(r.lanes, id, entity_type, entity_id, ordering_key) END,
                       count(*), min(parked_at), max(since), bool_or(reason = 'refused')
                  FROM outbox.parked JOIN (SELECT DISTINCT relay_id, lanes FROM lanes WHERE failing_since IS NOT NULL) AS r USING (relay_id)
                 WHERE state = 'parked' GROUP BY 1, 2, coalesce(key_hash, id)) AS keys (relay_id, lane, events, oldest, newest, is_refused)
         GROUP BY relay_id, lane
    ), judged AS (
        -- The delay does not count from before the relay was created or resumed.
        SELECT l.*, stalled, backlog + coalesce(p.events, 0) AS events, least(oldest_pending, p.oldest) AS oldest,
               waits_since IS NOT NULL AND greatest(waits_since, started_at) < clock_timestamp() - max_delay AS late
          FROM lanes AS l LEFT JOIN parked AS p USING (relay_id, lane),
               LATERAL (SELECT outbox.is_stalled(failing_since, outage_since, blocked_at >= coalesce(succeeded_at, '-infinity') AND others_flow IS NOT TRUE)
                               AND (backlog > 0 OR p.events IS NOT NULL)) AS s (stalled),
               least(oldest_pending, CASE WHEN stalled THEN failing_since END) AS waits_since
    )
    SELECT 'relay', relay, lane, CASE WHEN state = 'failing' OR late AND state <> 'paused' THEN 'failing' ELSE 'degraded' END,
           CASE WHEN state = 'paused' THEN 'paused' WHEN problem = 'behind' THEN 'late' ELSE 'stalled' END, problem,
           -- A lane changes its state with each attempt to connect.
           CASE state WHEN 'paused' THEN since ELSE least(CASE WHEN stalled THEN failing_since ELSE since END, oldest_pending) END,
           oldest, events, true,
           concat_ws('; ', detail, CASE WHEN (stalled OR outage_since IS NOT NULL OR kind = 'consumer' AND last_error_at > oldest_pending)
                                             AND strpos(coalesce(detail, ''), last_error) = 0
                                        THEN 'last error: ' || last_error END,
                     CASE WHEN events > 0 THEN format('%s events wait, the oldest since %s', events, oldest) END)
      FROM judged
      LEFT JOIN (VALUES ('unconfigured',      'no broker'),
                        ('connecting',        'broker away'),
                        ('backing off',       'broker away'),
                        ('waiting for lease', 'no lease'),
                        ('blocked',           'broker blocks'),
                        ('waiting for queue', 'consumers behind'),
                        ('holding',           'held'),
                        ('probing',           'held'),
                        ('paused',            'paused'),
                        ('stopped',           'no worker'),
                        ('failing',           'lane fails')) AS troubles (state, trouble) USING (state),
           LATERAL (SELECT CASE WHEN lacks_sender THEN 'sender failed'
                                WHEN state = 'backing off'
                                     AND (kind <> 'broker' OR (relay, lane) IN (SELECT * FROM outbox.lanes_without_transform()))
                                THEN 'handler unavailable'
                                WHEN state = 'waiting for consumer' THEN 'no consumer'
                                ELSE coalesce(trouble, CASE WHEN stalled THEN 'held' ELSE 'behind' END) END) AS p (problem)
     WHERE late OR stalled
        OR CASE state WHEN 'connecting' THEN last_error_at > since - interval '1 minute' -- not the first try
                      WHEN 'stopped' THEN backlog > 0
                      ELSE trouble IS NOT NULL END
    UNION ALL
    SELECT 'relay', relay, lane, 'degraded', 'working', 'sender failed', failed_at, oldest_pending, backlog, true,
           format('at %s, %s (failures: %s)', date_trunc('second', failed_at), cause, failures)
      FROM lanes
     WHERE failed_at > clock_timestamp() - max_delay AND NOT lacks_sender
$$;
COMMENT ON FUNCTION outbox.lane_status IS 'Internal. The part of outbox.relay_status() that concerns these lanes and their senders.';

-- Unroutable events do not feed the failure policy, so the same evidence is taken from the parked events: several keys, or one
-- that has got another event since the relay last delivered anything.
CREATE OR REPLACE FUNCTION outbox.unroutable_since(relay_id integer, lanes integer) RETURNS timestamptz
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH keys AS (
        SELECT count(*) AS events, min(parked_at) AS oldest, max(created_at) AS newest FROM outbox.parked
         WHERE relay_id = $1 AND state = 'parked'
         GROUP BY coalesce(key_hash, id)
        HAVING bool_or(routing_key IN (SELECT routing_key FROM outbox.parked WHERE relay_id = $1 AND (state, reason) = ('parked', 'unroutable')))
         ORDER BY oldest LIMIT 2
    )
    SELECT CASE WHEN count(*) > 1 THEN max(oldest)
                WHEN delivered_at IS NULL OR bool_or(events > 1 AND newest > delivered_at) THEN greatest(max(oldest), delivered_at) END
      FROM keys, (SELECT max(delivered_at) FROM generate_series(0, $2 - 1) AS lane, outbox.lane_outcomes($1, lane)) AS l (delivered_at)
     GROUP BY delivered_at
$$;
COMMENT ON FUNCTION outbox.unroutable_since IS 'Internal. Since when unroutable events have stalled the relay. Null if they have not.';

-- With a low max_attempts, the events of an outage die before they are late. Relays and inboxes share their IDs.
CREATE OR REPLACE FUNCTION outbox.only_deaths(id integer, lanes integer, max_delay interval) RETURNS boolean
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT min(key) <> max(key) AND max(parked_at) - min(parked_at) > max_delay
      FROM (SELECT coalesce(key_hash, id), parked_at FROM outbox.parked WHERE relay_id = $1 AND state = 'dead' AND reason <> 'skipped'
            UNION ALL
            SELECT coalesce(key_hash, id), parked_at FROM outbox.inbox_parked WHERE inbox_id = $1 AND state = 'dead' AND NOT skipped) AS d (key, parked_at)
     WHERE parked_at > (SELECT coalesce(max(greatest(succeeded_at, delivered_at)), pg_postmaster_start_time())
                          FROM generate_series(0, $2 - 1) AS lane, outbox.lane_outcomes($1, lane))
$$;
COMMENT ON FUNCTION outbox.only_deaths IS
    'Internal. Whether events of several keys have died at a relay or inbox for longer than max_delay, without a delivery since.';

CREATE OR REPLACE FUNCTION outbox.relay_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH lanes AS MATERIALIZED (
        SELECT s AS stats, s.* FROM outbox.stat_relay AS s WHERE NOT pg_is_in_recovery()
    ), of_lanes AS MATERIALIZED (
        SELECT * FROM outbox.lane_status(max_delay, ARRAY(SELECT stats FROM lanes))
    ), relays AS MATERIALIZED (
        SELECT r.name, r.relay_id, r.lanes, r.lost_at, r.resumed_at, p.*, l.dead, l.detail, l.state, l.backlog + p.parked AS events,
               least(l.oldest_pending, p.parked_at) AS oldest, NOT r.paused AND l.state <> 'paused' AS may_page,
               (SELECT '; last error: ' || last_error FROM lanes WHERE relay = r.name ORDER BY last_error_at DESC NULLS LAST LIMIT 1) AS error,
               CASE WHEN unroutable IS NOT NULL THEN outbox.unroutable_since(r.relay_id, r.lanes) END AS stalled_since
          FROM outbox.relay AS r LEFT JOIN lanes AS l ON (l.relay, l.lane) = (r.name, 0),
               LATERAL (SELECT count(*), min(parked_at), min(routing_key) FILTER (WHERE reason = 'unroutable')
                          FROM outbox.parked WHERE relay_id = r.relay_id AND state = 'parked') AS p (parked, parked_at, unroutable)
    )
    TABLE of_lanes
    UNION ALL
    -- An unroutable event is reported immediately, because no retry helps until an operator acts.
    SELECT 'relay', name, NULL,
           CASE WHEN may_page AND stalled_since IS NOT NULL AND greatest(stalled_since, resumed_at) < clock_timestamp() - max_delay THEN 'failing'
                WHEN unroutable IS NOT NULL OR parked_at < clock_timestamp() - max_delay THEN 'degraded' ELSE 'ok' END,
           CASE WHEN may_page AND stalled_since IS NOT NULL THEN 'stalled' ELSE 'retrying' END, 'parked events', parked_at, oldest, events, true,
           concat(format('%s, the oldest since %s: see outbox.parked', parked, parked_at),
                  '; no queue takes routing key "' || unroutable
                  || '": bind a queue, or discard these events with the option event_types or on_unroutable. '
                     'If the write was denied, grant it instead', error)
      FROM relays
     WHERE parked > 0 AND (unroutable IS NOT NULL OR name NOT IN (SELECT name FROM of_lanes WHERE problem = 'held'))
    UNION ALL
    SELECT 'relay', name, NULL, CASE WHEN stalled THEN 'failing' ELSE 'degraded' END, CASE WHEN stalled THEN 'stalled' ELSE 'working' END,
           'dead events', NULL, oldest, events, true,
           format('%s: see outbox.dead_letters%s', dead, error)
      FROM (SELECT *, may_page AND outbox.only_deaths(relay_id, lanes, max_delay) AS stalled FROM relays WHERE dead > 0) AS r
    UNION ALL
    SELECT 'relay', name, NULL, CASE WHEN may_page THEN 'failing' ELSE 'degraded' END, 'losing', 'events lost', lost_at, oldest, events, true,
           format('the log was above max_retained, last at %s: outbox.resume_destination() clears this report', date_trunc('second', lost_at))
      FROM relays WHERE lost_at IS NOT NULL
    UNION ALL
    -- The lane has no detail until the broker has answered.
    SELECT 'relay', name, NULL, 'degraded', 'working', 'queue not watched', NULL, oldest, events, true, detail
      FROM relays
     WHERE state IN ('idle', 'relaying', 'throttled') AND detail IS NOT NULL
       AND name IN (SELECT relay FROM outbox.queue_stats() WHERE messages IS NULL)
$$;
COMMENT ON FUNCTION outbox.relay_status IS 'Internal. The part of outbox.destination_status() that concerns relays.';

CREATE OR REPLACE FUNCTION outbox.inbox_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH inboxes AS MATERIALIZED (
        SELECT s.*, i.inbox_id, failing_since, age, oldest_parked < clock_timestamp() - max_delay AS has_late_events,
               state NOT IN ('idle', 'relaying', 'paused')
               AND (state NOT IN ('stopped', 'starting', 'holding', 'probing') OR age > '2 seconds') AS stopped,
               state <> 'paused' AND parked > 0
               AND outbox.is_stalled(failing_since, outage_since,
                                     EXISTS (SELECT FROM outbox.inbox_parked WHERE inbox_id = i.inbox_id AND state = 'parked' AND key_hash IS NOT NULL
                                              GROUP BY key_hash HAVING count(*) > 1 AND max(attempts) > 0
                                                 AND (max(parked_at) < succeeded_at AND s.state = 'holding') IS NOT TRUE)) AS stalled
          FROM outbox.inbox_stats() AS s JOIN outbox.inbox AS i ON i.name = s.inbox, outbox.lane_outcomes(i.inbox_id, 0),
               LATERAL (SELECT clock_timestamp() - greatest(s.since, i.created_at, pg_postmaster_start_time())) AS a (age)
         WHERE NOT pg_is_in_recovery()
    )
    SELECT 'inbox', inbox, NULL::smallint, p.severity, p.condition, p.problem, p.since, oldest_parked, parked, true, p.detail
      FROM inboxes AS s, LATERAL (VALUES
           ('stalled', 'inbox stalled', stopped OR stalled,
            CASE WHEN state = 'failing' OR stopped AND age > max_delay AND (state <> 'holding' OR failing_since IS NULL)
                      OR stalled AND failing_since < clock_timestamp() - max_delay
                 THEN 'failing' ELSE 'degraded' END,
            CASE WHEN stalled THEN failing_since ELSE since END,
            concat_ws('; ', CASE WHEN stopped THEN concat_ws(': ', state, detail) END, CASE WHEN stalled THEN 'last error: ' || last_error END)),
           ('late', 'inbox behind', state = 'relaying' AND age > max_delay AND NOT stalled, 'degraded', since,
            format('the queue has not been empty since %s', since)),
           ('paused', 'inbox paused', state = 'paused', 'degraded', since, detail),
           (CASE WHEN parked > 0 THEN 'retrying' ELSE 'working' END, 'inbox failures', dead > 0 OR parked > 0 AND NOT stalled,
            CASE WHEN dead > 0 AND state <> 'paused' AND outbox.only_deaths(inbox_id, 1, max_delay) THEN 'failing'
                 WHEN dead > 0 OR has_late_events THEN 'degraded' ELSE 'ok' END, oldest_parked,
            format('%s dead and %s parked events: see outbox.inbox_parked%s', dead, parked, '; last error: ' || last_error))
           ) AS p (condition, problem, present, severity, since, detail)
     WHERE p.present
$$;
COMMENT ON FUNCTION outbox.inbox_status IS 'Internal. The part of outbox.destination_status() that concerns inboxes.';

-- The rows have no detail, because it is slow to look up the last errors of thousands of webhooks.
CREATE OR REPLACE FUNCTION outbox.webhook_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    -- The highest id that has used half of the log's retention, by time or by size, and the same for max_retained.
    WITH older_half (of_retention, of_limit) AS MATERIALIZED (
        SELECT greatest((extract(epoch FROM clock_timestamp() - current_setting('outbox_relay.retention')::interval / 2) * 1000000)::bigint,
                        max(highest) FILTER (WHERE size_from_here > outbox.retention_size() / 2)),
               max(highest) FILTER (WHERE size_from_here > outbox.max_retained('{}') / 2)
          FROM (SELECT highest, sum(pg_total_relation_size(format('outbox.event_%s', s.slice))) OVER (ORDER BY s.until DESC NULLS FIRST)
                  FROM outbox.slice AS s, LATERAL (SELECT max(id) FROM outbox.event AS e WHERE e.slice = s.slice) AS e (highest)
                 WHERE highest IS NOT NULL) AS slices (highest, size_from_here)
    ), webhooks AS MATERIALIZED (
        SELECT webhook_id, name, options, state, since, w.backlog, w.dead, w.deferred, w.dropped_at, d.lowest_id, deletes_nothing,
               outbox.is_critical(options) AS critical, least(k.oldest, d.queued_at) AS oldest,
               least(k.oldest_untried, d.queued_at) AS oldest_untried, coalesce(s.failing_since, '-infinity') AS failing_since,
               -- One event is enough evidence if the receiver has asked for a pause, is unavailable, or does not answer.
               state = 'disabled' OR state = 'failing' AND w.backlog > 0 AND outbox.is_stalled(
                   s.failing_since, CASE WHEN has_new_failure THEN s.outage_since END,
                   blocks_events OR s.not_before > s.failing_since AND s.outage_since IS NULL
                   OR was_sent AND (SELECT coalesce(status, 0) IN (0, 502, 503, 504) FROM outbox.webhook_attempt
                                     WHERE webhook_id = w.webhook_id AND s.outage_since IS NULL ORDER BY finished_at DESC LIMIT 1)) AS stalled
          FROM outbox.webhooks AS w
          LEFT JOIN outbox.webhook_state AS s USING (webhook_id)
          LEFT JOIN LATERAL (SELECT lowest_id, queued_at FROM outbox.webhook_deferred
                              WHERE webhook_id = w.webhook_id AND w.deferred > 0 ORDER BY page LIMIT 1) AS d ON true,
               -- One or two rows may never have reached the receiver.
               LATERAL (SELECT s.delete_routes @? '$.* ? (@ > 2)') AS r (deletes_nothing),
               LATERAL (SELECT min(oldest) AS oldest, min(oldest) FILTER (WHERE attempts = 0) AS oldest_untried,
                               bool_or(events > 1 AND failed_at >= s.failing_since) AS blocks_events, bool_or(was_sent) AS was_sent,
                               bool_or(attempts = 0 OR greatest(failed_at, newest) >= s.failing_since) AS has_new_failure
                          FROM (SELECT count(*), min(queued_at), max(queued_at), max(attempts), max(first_failed_at), bool_or(NOT awaits_transform)
                                  FROM outbox.webhook_delivery WHERE webhook_id = w.webhook_id AND NOT dead AND w.backlog > 0
                                 GROUP BY key_hash) AS keys (events, oldest, newest, attempts, failed_at, was_sent)) AS k
         WHERE state <> 'active' OR w.backlog > 0 OR w.dead > 0 OR w.dropped_at IS NOT NULL OR deletes_nothing
    )
    -- One tenant's endpoint must not page the operator, unless its option "critical" says so.
    SELECT 'webhook', name, NULL::smallint, CASE WHEN p.pages AND critical THEN 'failing' WHEN p.is_minor THEN 'ok' ELSE 'degraded' END,
           p.condition, p.problem, p.since, oldest, backlog, critical, NULL
      FROM webhooks AS w, (SELECT clock_timestamp() - max_delay) AS t (late_before)
     -- VALUES would set up its subqueries again for each webhook, which takes most of the time.
     CROSS JOIN LATERAL (
           SELECT CASE WHEN stalled THEN 'stalled' WHEN state = 'failing' THEN 'retrying' ELSE 'working' END, 'webhook failures', since,
                  state IN ('failing', 'disabled') OR dead > 0, false, NOT stalled AND dead = 0 AND since >= late_before
           UNION ALL
           SELECT CASE WHEN state = 'paused' THEN 'paused' WHEN stalled THEN 'stalled' ELSE 'late' END, 'webhook behind', coalesce(since, oldest),
                  oldest < late_before AND NOT pg_is_in_recovery(),
                  state <> 'paused' AND (oldest_untried < late_before OR stalled AND failing_since < late_before), false
           UNION ALL
           SELECT 'losing', 'webhook events soon lost', oldest,
                  deferred > 0 AND lowest_id <= CASE WHEN critical AND state = 'active' THEN (SELECT of_limit FROM older_half)
                                                     ELSE (SELECT greatest(of_retention, of_limit) FROM older_half) END, true, false
           UNION ALL
           SELECT 'working', 'webhook backlog high', NULL, backlog > outbox.half_max_backlog(options), false, false
           UNION ALL
           SELECT 'working', 'webhook deletes nothing', NULL, deletes_nothing, false, false
           UNION ALL
           SELECT 'paused', 'webhooks restored', NULL,
                  state = 'paused' AND webhook_id IN (SELECT id FROM outbox.destination_state WHERE kind = 'webhook' AND restored AND NOT paused),
                  false, false
           UNION ALL
           SELECT 'losing', 'webhook overflow', dropped_at, dropped_at IS NOT NULL, state <> 'paused', false
           ) AS p (condition, problem, since, present, pages, is_minor)
     WHERE p.present
$$;
COMMENT ON FUNCTION outbox.webhook_status IS 'Internal. The part of outbox.destination_status() that concerns webhooks.';

CREATE OR REPLACE FUNCTION outbox.pull_status(max_delay interval) RETURNS SETOF outbox.status
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'pull', s.source, NULL::smallint, CASE WHEN p.failing THEN 'failing' ELSE 'degraded' END, p.condition, p.problem,
           CASE p.condition WHEN 'stalled' THEN clock_timestamp() - s.lag WHEN 'paused' THEN s.since END, NULL::timestamptz, NULL::bigint, true, p.detail
      FROM outbox.pull_stats() AS s
     CROSS JOIN LATERAL (VALUES
           ('stalled', 'pull stalled', s.state IN ('backing off', 'failing', 'holding') OR s.state <> 'paused' AND s.lag > max_delay,
            s.state = 'failing' OR s.lag > max_delay,
            format('not caught up for %s: %s', date_trunc('second', s.lag), concat_ws(': ', s.state, s.detail))),
           ('working', 'pull incomplete', s.state IN ('idle', 'relaying') AND s.detail IS NOT NULL, false, s.detail),
           ('paused', 'pull paused', s.state = 'paused', false, s.detail),
           ('working', 'pull failures', s.dead > 0, false, format('%s invalid rows: see outbox.dead_letters', s.dead))
           ) AS p (condition, problem, present, failing, detail)
     WHERE p.present AND NOT pg_is_in_recovery()
$$;
COMMENT ON FUNCTION outbox.pull_status IS 'Internal. The part of outbox.destination_status() that concerns adopted foreign tables.';

-- However many tenants' endpoints are down, the operator's own trouble comes before them.
CREATE OR REPLACE FUNCTION outbox.destination_status(max_delay interval DEFAULT '5 minutes', of_kind text DEFAULT NULL)
    RETURNS SETOF outbox.status
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT * FROM (SELECT * FROM outbox.relay_status(max_delay) WHERE coalesce(of_kind = 'relay', true)
                   UNION ALL SELECT * FROM outbox.inbox_status(max_delay) WHERE coalesce(of_kind = 'inbox', true)
                   UNION ALL SELECT * FROM outbox.webhook_status(max_delay) WHERE coalesce(of_kind = 'webhook', true)
                   UNION ALL SELECT * FROM outbox.pull_status(max_delay) WHERE coalesce(of_kind = 'pull', true)) AS s
     ORDER BY array_position('{failing, degraded, ok}', severity), is_critical AND condition NOT IN ('paused', 'working') DESC,
              array_position('{losing, stalled, late, retrying, paused, working}', condition), backlog DESC NULLS LAST,
              kind, name, lane, problem DESC
$$;
COMMENT ON FUNCTION outbox.destination_status IS
    'Internal. Returns what is wrong with each destination, worst first. Its first row is its status, and a healthy one has no row.';

-- Problems of delivery and retention. Each subject has a function that returns its part of outbox.problems().

CREATE OR REPLACE FUNCTION outbox.relay_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, problem, name, lane, detail FROM outbox.destination_status(max_delay, 'relay') WHERE severity <> 'ok'
$$;
COMMENT ON FUNCTION outbox.relay_problems IS
    'Internal. The part of outbox.problems() that concerns lanes, their senders and their parked events.';

CREATE OR REPLACE FUNCTION outbox.database_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'capture failures', NULL, NULL::smallint, format('%s changes went on without their events: outbox.reconcile() emits them', count(*))
      FROM outbox.capture_failure
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'archive fails', NULL, NULL,
           string_agg(format('slice %s, %s times in a row: %s', slice, failures, error), '; ' ORDER BY slice)
      FROM outbox.archiving
     WHERE failures > 0 AND done_at IS NULL AND outbox.kept_by(slice) @> '{archive}'
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'log full', NULL, NULL, 'no slice is free, so the log grows where it is: outbox.slices says what keeps each'
     WHERE outbox.turn_due() AND NOT EXISTS (SELECT FROM outbox.slice WHERE until IS NULL AND NOT writing)
    UNION ALL
    SELECT 'degraded', 'events soon lost', r.name, NULL::smallint,
           format('the log has %s, and above %s the relay loses what it has not settled', pg_size_pretty(outbox.log_size()),
                  pg_size_pretty(outbox.max_retained(r.options)))
      FROM outbox.relay AS r
     WHERE outbox.log_size() > 0.7 * outbox.max_retained(r.options)
       AND EXISTS (SELECT FROM outbox.slice AS s CROSS JOIN LATERAL outbox.unsettled_in(s.slice) AS u
                    WHERE s.until IS NOT NULL AND u.relay_id = r.relay_id)
    UNION ALL
    SELECT 'failing', 'disk full', NULL, NULL, format('%s are free on the disk of the log, which has %s', pg_size_pretty(free), pg_size_pretty(outbox.log_size()))
      FROM outbox.free_disk_space('outbox.event_0') AS free
     WHERE free < 4 * 1024 * 1024
$$;
COMMENT ON FUNCTION outbox.database_problems IS 'Internal. The part of outbox.problems() that concerns capture and retention.';

CREATE OR REPLACE FUNCTION outbox.inbox_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, problem, name, lane, detail FROM outbox.destination_status(max_delay, 'inbox') WHERE severity <> 'ok'
$$;
COMMENT ON FUNCTION outbox.inbox_problems IS 'Internal. The part of outbox.problems() that concerns inboxes.';

-- One row per relay or inbox, because the metric of problems has no label for the queue.
CREATE OR REPLACE FUNCTION outbox.queue_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH queues (problem, id, name, queue) AS (
        SELECT 'dead letters in broker', relay_id, name, watched #>> '{}'
          FROM outbox.relay, jsonb_path_query(options, 'lax $.watch_queues[*]') AS watched
        UNION ALL
        SELECT 'inbox dead letters in broker', inbox_id, name, options ->> 'queue' FROM outbox.inbox
    )
    SELECT 'degraded', problem, name, NULL::smallint, string_agg(format('%s in queue "%s.dlq"', messages, queue), ', ' ORDER BY queue)
      FROM queues, outbox.dead_letter_depth(id, queue || '.dlq') AS messages
     WHERE messages > 0
     GROUP BY problem, name
$$;
COMMENT ON FUNCTION outbox.queue_problems IS 'Internal. The part of outbox.problems() that concerns the dead-letter queues of RabbitMQ.';

CREATE OR REPLACE FUNCTION outbox.webhook_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    -- There can be thousands, so each problem has one row, which names the worst.
    SELECT severity, problem, NULL, NULL::smallint,
           concat(format('%s of the webhooks in outbox.webhooks, such as "%s"', webhooks, name),
                  (SELECT format(': every DELETE for "%s" has got status 404', key)
                     FROM outbox.webhook AS w JOIN outbox.webhook_state USING (webhook_id), jsonb_each(delete_routes)
                    WHERE w.name = worst.name AND problem = 'webhook deletes nothing' ORDER BY value DESC LIMIT 1),
                  (SELECT ': ' || last_error FROM outbox.webhooks AS w
                    WHERE w.name = worst.name AND (last_error_at >= oldest_pending OR problem = 'webhook failures')))
      FROM (SELECT DISTINCT ON (problem) severity, problem, name, oldest_pending, count(*) OVER (PARTITION BY problem) AS webhooks
              FROM outbox.destination_status(max_delay, 'webhook') WITH ORDINALITY
             WHERE severity <> 'ok' ORDER BY problem, ordinality) AS worst
$$;
COMMENT ON FUNCTION outbox.webhook_problems IS 'Internal. The part of outbox.problems() that concerns webhooks.';

-- A later job with the same table and receiver replaces a failed one, whatever its filter, which may have been the fault.
CREATE OR REPLACE FUNCTION outbox.job_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'job failed', NULL, NULL::smallint, format('%s of the jobs in outbox.jobs, such as job %s', count(*), min(job_id))
      FROM outbox.job AS j
     WHERE state = 'failed' AND dismissed_at IS NULL
       AND NOT EXISTS (SELECT FROM outbox.job AS later
                        WHERE later.job_id > j.job_id AND later.relay_id = j.relay_id
                          AND later.state <> 'cancelled'
                          AND (later.target, later.webhook_id) IS NOT DISTINCT FROM (j.target, j.webhook_id))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.job_problems IS 'Internal. The part of outbox.problems() that concerns backfills and replays.';

CREATE OR REPLACE FUNCTION outbox.worker_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'no keeper', NULL, NULL::smallint,
           'no lane is started in this database: see outbox_relay.databases, outbox_relay.max_lanes and the server''s log'
     WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM outbox.workers() WHERE kind = 'keeper' AND NOT failed)
    UNION ALL
    -- Short waits are normal while workers take turns.
    SELECT CASE WHEN max(waited) > max_delay THEN 'failing' ELSE 'degraded' END, 'no worker slot', NULL, NULL,
           format('%s of the workers, such as %s, waited for up to %s: set max_worker_processes to at least %s',
                  count(*), min(concat(kind, ' ' || name, '/' || lane)), date_trunc('second', max(waited)), max(processes_needed))
      FROM outbox.workers()
     WHERE waited > least(max_delay, '30 seconds')
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.worker_problems IS
    'Internal. The part of outbox.problems() that concerns the keeper and worker slots.';

CREATE OR REPLACE FUNCTION outbox.pull_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, problem, name, lane, detail FROM outbox.destination_status(max_delay, 'pull') WHERE severity <> 'ok'
$$;
COMMENT ON FUNCTION outbox.pull_problems IS 'Internal. The part of outbox.problems() that concerns adopted foreign tables.';

-- Problems of the triggers that capture changes.

CREATE OR REPLACE FUNCTION outbox.lost_trigger_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH present AS (
        SELECT tgrelid::regclass AS target, tgname AS trigger_name, tgtype & 1 = 1 AS is_for_rows
          FROM pg_trigger WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc)
    ), lost AS (
        SELECT target, trigger_name FROM outbox.lost_trigger JOIN pg_class ON oid = target
         -- The table may since have been adopted, or have become a partition of a tracked table.
         WHERE NOT EXISTS (SELECT FROM pg_trigger
                            WHERE tgrelid = target AND (tgfoid = 'outbox.capture'::regproc AND tgparentid <> 0
                                                        OR tgfoid = 'outbox.adopted_row'::regproc AND rule IS NOT NULL))
        UNION
        -- A loss before version 1.4, or with the event triggers disabled, has no record. The trigger that is left shows it.
        SELECT target, '!outbox_capture' FROM present
         WHERE trigger_name = '!outbox_capture_truncate' AND target NOT IN (SELECT target FROM present WHERE is_for_rows)
        UNION
        SELECT target, '!outbox_adopt' FROM present WHERE trigger_name = '~outbox_adopt_mark'
        EXCEPT
        SELECT target, trigger_name FROM present
    )
    -- A disabled trigger is an operator's choice, but nobody may know of a missing one.
    SELECT 'failing', 'capture disabled', NULL, NULL::smallint,
           format('a trigger is missing from %s of the tracked or adopted tables, such as %s',
                  count(DISTINCT target), (array_agg(format('"%s" on %s', trigger_name, target) ORDER BY target::text, trigger_name))[1])
      FROM lost
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.lost_trigger_problems IS
    'Internal. The part of outbox.problems() that concerns triggers that were dropped, replaced or renamed.';

-- A view hides no writes if it reads the table that had its name, which is still captured, or reads only captured tables.
CREATE OR REPLACE FUNCTION outbox.is_compatibility_view(target regclass, source regclass, is_list boolean) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH RECURSIVE reached (relation) AS (
        SELECT target::oid
        UNION
        SELECT refobjid FROM reached
          JOIN pg_rewrite AS r ON ev_class = relation AND ev_type = '1'
          JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, r.oid, 'pg_class'::regclass)
    )
    SELECT (bool_or(is_captured AND (is_list OR relation = source)) OR bool_and(is_captured)) IS TRUE
      FROM reached JOIN pg_class AS c ON c.oid = relation AND relkind IN ('r', 'p', 'f'),
           LATERAL (SELECT count(*) > 0 FROM pg_trigger
                     WHERE tgrelid = relation
                       AND CASE WHEN is_list THEN tgfoid = 'outbox.capture_list'::regproc AND tgconstrrelid = source
                                ELSE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc) END) AS t (is_captured)
$$;
COMMENT ON FUNCTION outbox.is_compatibility_view IS 'Internal. Whether a view with a name from outbox.vacated_name shows captured rows.';

CREATE OR REPLACE FUNCTION outbox.replaced_table_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'failing', 'capture disabled', NULL, NULL::smallint,
           format('%s has replaced %s of the %s, such as %s: %s, or call outbox.untrack()',
                  CASE WHEN is_view THEN 'a view' ELSE 'a table without triggers' END, count(*),
                  CASE WHEN is_list THEN 'tables of lists' ELSE 'tracked or adopted tables' END, min(c.oid::regclass::text),
                  CASE WHEN is_list THEN 'define the list again' WHEN is_view THEN 'track the tables that it reads'
                       ELSE 'restore its rule with outbox.alter_rule(table, ''{}'')' END)
      FROM outbox.vacated_name
      JOIN pg_namespace AS n ON nspname = schema_name
      JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, table_name) AND relkind IN ('r', 'p', 'v', 'm'),
           LATERAL (SELECT relkind IN ('v', 'm')) AS kind (is_view)
     WHERE NOT EXISTS (SELECT FROM pg_trigger
                        WHERE tgrelid = c.oid AND CASE WHEN is_list THEN tgfoid = 'outbox.capture_list'::regproc
                                                       ELSE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc) END)
       AND (NOT is_list OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = source AND tgfoid = 'outbox.capture'::regproc))
       AND NOT (is_view AND outbox.is_compatibility_view(c.oid, source, is_list))
     GROUP BY is_list, is_view
$$;
COMMENT ON FUNCTION outbox.replaced_table_problems IS
    'Internal. The part of outbox.problems() that concerns tables and views that have taken the name of a captured table.';

CREATE OR REPLACE FUNCTION outbox.trigger_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH triggers AS (
        -- Rows lie in the partitions, which have their own copies of a row trigger.
        SELECT tgrelid::regclass AS target, tgenabled
          FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid
         WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.capture_list'::regproc, 'outbox.adopted_row'::regproc)
           AND CASE tgtype & 1 WHEN 1 THEN relkind <> 'p' ELSE tgenabled = 'D' END
    ), subscribed AS (
        SELECT srrelid FROM pg_subscription_rel JOIN pg_subscription AS s ON s.oid = srsubid WHERE subenabled
    )
    SELECT 'degraded', 'capture disabled', NULL, NULL::smallint,
           format('%s of the tracked or adopted tables, such as %s', count(DISTINCT target), min(target::text))
      FROM triggers
     -- ENABLE REPLICA needs a subscription, or another tool that replicates into this server.
     WHERE tgenabled = 'D' OR tgenabled = 'R' AND NOT EXISTS (SELECT FROM pg_replication_origin)
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'capture disabled', NULL, NULL, format('DDL is not checked against the rules: event trigger %s is disabled', min(evtname::text))
      FROM pg_event_trigger WHERE evtfoid = 'outbox.guard_rules'::regproc AND evtenabled IN ('D', 'R')
    HAVING count(*) > 0
    UNION ALL
    SELECT * FROM outbox.lost_trigger_problems()
    UNION ALL
    SELECT * FROM outbox.replaced_table_problems()
    UNION ALL
    -- outbox.track() creates neither WHEN nor UPDATE OF, and leaves out only the operations without a verb. A manual trigger
    -- may have the same name, but its rule lacks the defaults.
    SELECT 'degraded', 'capture disabled', NULL, NULL,
           format('the trigger of table %s fires for fewer changes than its rule captures', min(tgrelid::regclass::text))
      FROM pg_trigger AS t
     WHERE tgfoid = 'outbox.capture'::regproc AND tgname = '!outbox_capture' AND tgparentid = 0
       AND CASE WHEN tgqual IS NOT NULL OR cardinality(tgattr) > 0
                     OR EXISTS (SELECT FROM (VALUES ('insert', 4), ('delete', 8), ('update', 16)) AS o (operation, flag)
                                 WHERE CASE tgtype & flag WHEN 0 THEN outbox.rule_of(tgargs) -> 'verbs' -> operation IS DISTINCT FROM 'null' END)
                THEN (SELECT bool_or(outbox.rule_of(tgargs) ?& '{verbs, watch, numbers, on_oversize}')
                        FROM pg_trigger WHERE (tgrelid, tgfoid) = (t.tgrelid, t.tgfoid)) END
    HAVING count(*) > 0
    UNION ALL
    -- Several lists may share a table, and so a trigger.
    SELECT 'failing', 'capture disabled', NULL, NULL, format('the lists of table %s do not match the triggers on their tables', min(parent::text))
      FROM (SELECT tgconstrrelid::regclass, count(*),
                   bool_and(EXISTS (SELECT FROM pg_trigger AS twin WHERE (twin.tgrelid, twin.tgfoid, twin.tgconstrrelid) = (t.tgrelid, t.tgfoid, 0)))
              FROM pg_trigger AS t WHERE tgfoid = 'outbox.capture_list'::regproc AND tgconstrrelid <> 0 AND tgparentid = 0
             GROUP BY 1) AS found (parent, triggers, sees_truncate)
      FULL JOIN (SELECT target, count(*), count(DISTINCT translate(regexp_replace(name #>> '{}', '.*[.]', ''), '"', ''))
                   FROM outbox.rules, jsonb_path_query(rule, '$.lists.*.table') AS name GROUP BY 1) AS wanted (parent, lists, tables) USING (parent)
     WHERE (sees_truncate AND triggers BETWEEN tables AND lists) IS NOT TRUE
    HAVING count(*) > 0
    UNION ALL
    SELECT 'degraded', 'subscription not captured', NULL, NULL,
           format('replicated changes make no events in %s of the tracked or adopted tables, such as %s', count(DISTINCT target), min(target::text))
      FROM triggers
     WHERE tgenabled = 'O' AND EXISTS (SELECT FROM subscribed)
       AND (target IN (TABLE subscribed) OR EXISTS (SELECT FROM pg_partition_ancestors(target) WHERE relid IN (TABLE subscribed)))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.trigger_problems IS 'Internal. The part of outbox.problems() that concerns triggers that do not fire.';

-- Client certificates that are due for renewal.

CREATE OR REPLACE FUNCTION outbox.imminent_expiry(is_broker boolean, source text) RETURNS timestamptz
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_imminent_expiry';
COMMENT ON FUNCTION outbox.imminent_expiry IS
    'Internal. When a client certificate expires, or null if that is not soon. The source is its PEM. For a broker, it is the '
    'name of the foreign server, or empty for outbox_relay.amqp_url.';

-- Thousands of destinations can share a certificate, so each is read once, and one row names the first to expire.
CREATE OR REPLACE FUNCTION outbox.certificate_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH users (kind, name, source) AS (
        SELECT 'webhook', name, auth ->> 'certificate' FROM outbox.webhook WHERE auth ? 'certificate' AND paused_at IS NULL
        UNION ALL
        SELECT kind, name, coalesce(options ->> 'server', '') FROM outbox.destination_state
         WHERE NOT paused AND (kind = 'inbox' OR kind = 'relay' AND outbox.relay_kind(options) = 'broker')
    ), certificates AS (
        SELECT kind, min(name) AS name, count(*) AS users, outbox.imminent_expiry(kind <> 'webhook', source) AS expiry
          FROM users GROUP BY kind, source
    )
    SELECT 'degraded', 'certificate expires', NULL, NULL::smallint,
           format('%s of the destinations, such as %s "%s", whose client certificate %s at %s', sum(users) OVER (), kind, name,
                  CASE WHEN expiry < clock_timestamp() THEN 'expired' ELSE 'expires' END, expiry)
      FROM certificates WHERE expiry IS NOT NULL ORDER BY expiry, kind, name LIMIT 1
$$;
COMMENT ON FUNCTION outbox.certificate_problems IS 'Internal. The part of outbox.problems() that concerns client certificates.';

-- Problems of tables whose rows lie in inheritance children, which get no copy of their parent's triggers.

CREATE OR REPLACE FUNCTION outbox.inheritance_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH captured AS (
        SELECT tgrelid FROM pg_trigger WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc) AND tgtype & 1 = 1
    ), children AS (
        SELECT inhparent AS parent, inhrelid::regclass AS child, relkind
          FROM pg_inherits JOIN pg_class AS c ON c.oid = inhrelid
         WHERE NOT relispartition AND relpersistence <> 't'
    )
    -- A foreign table cannot be tracked, so nothing would end its problem.
    SELECT 'degraded', 'capture disabled', NULL, NULL::smallint,
           format('%s of the inheritance children of tracked or adopted tables, such as %s', count(DISTINCT child), min(child::text))
      FROM children WHERE relkind = 'r' AND parent IN (TABLE captured) AND child NOT IN (TABLE captured)
    HAVING count(*) > 0
    UNION ALL
    (SELECT 'degraded', 'capture disabled', NULL, NULL,
            format('a list of table %s omits the rows in the chunks or inheritance children of table %s',
                   tgconstrrelid::regclass, tgrelid::regclass)
       FROM pg_trigger
      WHERE tgfoid = 'outbox.capture_list'::regproc AND tgconstrrelid <> 0
        AND (tgrelid IN (SELECT parent FROM children) OR outbox.is_hypertable(tgrelid))
      ORDER BY oid LIMIT 1)
$$;
COMMENT ON FUNCTION outbox.inheritance_problems IS 'Internal. The part of outbox.problems() that concerns inheritance children.';

-- The problems of a Citus cluster's workers, for its coordinator.

CREATE OR REPLACE FUNCTION outbox.hidden_by_trigger(rule jsonb) RETURNS jsonb
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object('exclude', nullif(rule -> 'exclude', '[]'), 'mask', nullif(rule -> 'mask', '{}')))
$$;
COMMENT ON FUNCTION outbox.hidden_by_trigger IS 'Internal. Returns the keys of a trigger''s rule that hide columns.';

-- The coordinator connects as a superuser, but shows the result to pg_monitor. Some errors are hidden from that role.
CREATE OR REPLACE FUNCTION outbox.node_report(max_delay interval) RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $$
DECLARE
    hash CONSTANT text := outbox.shared_config_hash();
    -- Each shard has its own copy of the rule. A shard that has moved away may still exist, but has no placement here.
    shards CONSTANT jsonb := (
        SELECT jsonb_agg(DISTINCT jsonb_build_object('target', logicalrelid::text, 'hidden', outbox.hidden_by_trigger(rule),
                                                     'trigger_name', substring(trigger_name FROM '^(.*)_')))
          FROM pg_dist_shard JOIN pg_dist_placement USING (shardid) JOIN pg_dist_local_group USING (groupid)
          JOIN outbox.rules ON split_part(trigger_name, '_', -1) = shardid::text);
BEGIN
    SET LOCAL ROLE pg_monitor;
    RETURN jsonb_build_object('hash', hash, 'paused', (SELECT jsonb_agg(name) FROM outbox.webhooks WHERE state = 'paused'),
                              'shards', shards, 'problems', (SELECT jsonb_agg(p) FROM outbox.problems(max_delay) AS p));
END
$$;
COMMENT ON FUNCTION outbox.node_report IS
    'Internal. Returns the problems and paused webhooks of this Citus worker, what its shards hide, and the hash of its configuration.';

CREATE OR REPLACE FUNCTION outbox.node_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET intervalstyle = 'iso_8601' AS $$
BEGIN
    IF NOT outbox.is_citus_coordinator() OR pg_is_in_recovery() THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH nodes AS MATERIALIZED (
        SELECT format('node %s:%s', nodename, nodeport) AS node, success, result, CASE WHEN success THEN result::jsonb END AS report
          FROM run_command_on_workers(format('SELECT outbox.node_report(%L)', max_delay))
    )
    SELECT 'failing', 'node unavailable', NULL, NULL::smallint, concat(node, ': ', result) FROM nodes WHERE NOT success
    UNION ALL
    SELECT 'failing', 'node differs', NULL, NULL, concat(node, ' has other destinations, secrets or grants than the coordinator')
      FROM nodes WHERE report ->> 'hash' <> (SELECT outbox.shared_config_hash())
    UNION ALL
    SELECT 'failing', 'node differs', NULL, NULL,
           format('%s: a shard of %s does not hide all columns that its rule hides', node, s.target)
      FROM nodes CROSS JOIN jsonb_to_recordset(nullif(report -> 'shards', 'null')) AS s (target text, trigger_name name, hidden jsonb)
      JOIN outbox.rules AS r ON (r.target::text, r.trigger_name) = (s.target, s.trigger_name)
     WHERE NOT s.hidden @> outbox.hidden_by_trigger(r.rule) GROUP BY node, s.target
    UNION ALL
    -- A paused webhook is no problem in itself, but the coordinator's view would hide this one.
    SELECT 'degraded', 'paused', NULL, NULL, format('%s: %s of the webhooks that are active on the coordinator, such as "%s"', node, count(*), min(name))
      FROM nodes JOIN outbox.webhooks ON report -> 'paused' ? name AND state <> 'paused' GROUP BY node
    UNION ALL
    SELECT p.severity, p.problem, p.relay, p.lane, concat_ws(': ', node, p.detail)
      FROM nodes, jsonb_populate_recordset(NULL::outbox.problem, nullif(report -> 'problems', 'null')) AS p;
END
$$;
COMMENT ON FUNCTION outbox.node_problems IS 'Internal. The part of outbox.problems() that concerns the workers of a Citus cluster.';

-- Problems of a logical replica.

CREATE OR REPLACE FUNCTION outbox.capturing_tables() RETURNS TABLE (relid oid, captures_replicated boolean)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT tgrelid, bool_or(tgenabled IN ('A', 'R')) FROM pg_trigger
     WHERE tgfoid IN ('outbox.capture'::regproc, 'outbox.capture_list'::regproc, 'outbox.adopted_row'::regproc) GROUP BY 1
$$;
COMMENT ON FUNCTION outbox.capturing_tables IS
    'Internal. Returns the tables that have capture triggers, and whether these fire for replicated changes.';

-- A subscription matters if its changes make events. One that has tracked tables is about to, so its copies matter already.
CREATE OR REPLACE FUNCTION outbox.captured_subscriptions(or_pending boolean DEFAULT false)
    RETURNS TABLE (subid oid, subname text, subenabled boolean, applies_early boolean)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT s.oid, subname::text, subenabled, subtwophasestate <> 'd' OR substream::text = 'p'
      FROM pg_subscription AS s
     WHERE NOT pg_is_in_recovery()
       AND s.oid IN (SELECT srsubid FROM outbox.installation AS i, pg_subscription_rel
                       LEFT JOIN outbox.capturing_tables() AS t ON relid = srrelid
                      WHERE srrelid NOT IN (SELECT seqrelid FROM pg_sequence)
                        AND (i.captures_replicated OR t.captures_replicated OR (or_pending AND relid IS NOT NULL)))
$$;
COMMENT ON FUNCTION outbox.captured_subscriptions IS 'Internal. Returns the subscriptions of this database whose changes make events.';

-- The worker exits at an error, and starts again after a few seconds. So an error counts until a worker has committed, or has
-- stayed connected with nothing to apply.
CREATE OR REPLACE FUNCTION outbox.stall_of(subscription oid, is_enabled boolean, max_delay interval)
    RETURNS TABLE (is_failing boolean, detail text)
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH found AS (
        SELECT min(detail) FILTER (WHERE finding = 'error')
                   || coalesce('; unless a column was renamed, run this here: '
                               || min(detail) FILTER (WHERE finding = 'missing columns'), '') AS error,
               min(since) FILTER (WHERE finding = 'error') < clock_timestamp() - max_delay AS error_is_old,
               bool_or(finding = 'lost slot') AS has_lost_slot,
               clock_timestamp() - min(since) FILTER (WHERE finding = 'delay') AS delay
          FROM outbox.subscription_findings(subscription) WHERE relid = 0
    ), worker AS (
        SELECT count(*) > 0 AS runs, max(last_msg_receipt_time) AS heard_at, min(l.waitstart) AS blocked_since,
               min(array_to_string(pg_blocking_pids(l.pid), ', ')) AS blockers,
               bool_or(received_lsn IS NOT NULL AND backend_xid IS NULL AND backend_start < clock_timestamp() - interval '3 seconds')
                   AS is_at_rest
          FROM pg_stat_subscription AS w JOIN pg_stat_activity AS a USING (pid)
          LEFT JOIN pg_locks AS l ON l.pid = w.pid AND NOT l.granted
         WHERE w.subid = subscription AND w.relid IS NULL
    )
    SELECT is_failing, detail FROM found, worker, LATERAL (VALUES
           (1, has_lost_slot, true, 'the slot at the source is lost, and so are the changes since: subscribe again, and reconcile'),
           (2, NOT is_enabled, error_is_old, concat_ws('; ', 'the source keeps its WAL until the subscription is enabled', error)),
           (3, blocked_since < clock_timestamp() - max_delay, true, format('its worker waits for a lock of process %s', blockers)),
           (4, error IS NOT NULL AND is_at_rest IS NOT TRUE, error_is_old, error),
           (5, delay > max_delay, true, format('changes arrive %s after their commit', date_trunc('second', delay))),
           -- An idle source answers twice in each wal_receiver_timeout, which is a minute by default.
           (6, heard_at < clock_timestamp() - greatest(max_delay, '1 minute'), true,
               format('its worker has received nothing since %s', heard_at)),
           (7, NOT runs, false, 'its worker is not running: see the server''s log and max_logical_replication_workers')
           ) AS causes (rank, present, is_failing, detail)
     WHERE present ORDER BY rank LIMIT 1
$$;
COMMENT ON FUNCTION outbox.stall_of IS 'Internal. Returns the main reason why a subscription applies no changes, if there is one.';

CREATE OR REPLACE FUNCTION outbox.apply_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN is_failing THEN 'failing' ELSE 'degraded' END,
           CASE WHEN subenabled THEN 'subscription stalled' ELSE 'subscription disabled' END, subname, NULL::smallint, detail
      FROM outbox.captured_subscriptions(), outbox.stall_of(subid, subenabled, max_delay)
$$;
COMMENT ON FUNCTION outbox.apply_problems IS 'Internal. Returns the subscriptions that apply no changes.';

CREATE OR REPLACE FUNCTION outbox.copy_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN since < clock_timestamp() - max_delay THEN 'failing' ELSE 'degraded' END, 'subscription stalled', subname,
           NULL::smallint, format('the initial copy of table %s fails: %s', relid::regclass, detail)
      FROM outbox.captured_subscriptions(or_pending => true), outbox.subscription_findings(subid), pg_subscription_rel
     WHERE subenabled AND (srsubid, srrelid) = (subid, relid) AND srsubstate IN ('i', 'd', 'f')
$$;
COMMENT ON FUNCTION outbox.copy_problems IS 'Internal. Returns the tables whose initial copy fails.';

CREATE OR REPLACE FUNCTION outbox.mismatch_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT severity, 'subscription mismatch', subname, NULL::smallint, p.detail
      FROM outbox.captured_subscriptions(), LATERAL (
           SELECT CASE finding WHEN 'unpublished table' THEN 'failing' ELSE 'degraded' END,
                  CASE finding WHEN 'unpublished table'
                               THEN format('the source no longer publishes table %s, so its changes are lost', detail)
                               ELSE detail END
             FROM outbox.subscription_findings(subid) WHERE finding IN ('unpublished table', 'other type', 'gap')
           UNION ALL
           SELECT 'degraded', 'it has two_phase or parallel streaming, which can stall it'
             FROM outbox.installation WHERE applies_early AND captures_replicated
           UNION ALL
           SELECT 'degraded', 'this minor release of PostgreSQL skips a transaction if a rule fails at its commit: update the server'
            WHERE outbox.skips_failed_commits()) AS p (severity, detail)
$$;
COMMENT ON FUNCTION outbox.mismatch_problems IS 'Internal. Returns the reasons why a running subscription may make wrong events, or none.';

-- A subscription has either a partitioned table or its partitions.
CREATE OR REPLACE FUNCTION outbox.unreplicated_problems() RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'degraded', 'table not replicated', NULL, NULL::smallint,
           format('no subscription has %s of the tracked or adopted tables, such as %s', count(*), min(c.oid::regclass::text))
      FROM outbox.capturing_tables() AS t JOIN pg_class AS c ON c.oid = relid
     WHERE t.captures_replicated AND relkind <> 'p' AND (SELECT captures_replicated FROM outbox.installation)
       AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = c.oid OR srrelid IN (SELECT pg_partition_ancestors(c.oid)))
    HAVING count(*) > 0
$$;
COMMENT ON FUNCTION outbox.unreplicated_problems IS 'Internal. Reports the tables with capture triggers that are in no subscription.';

CREATE OR REPLACE FUNCTION outbox.subscription_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM (SELECT * FROM outbox.apply_problems(max_delay)
                   UNION ALL SELECT * FROM outbox.copy_problems(max_delay)
                   UNION ALL SELECT * FROM outbox.mismatch_problems()
                   UNION ALL SELECT * FROM outbox.unreplicated_problems()) AS problems
     -- Most databases are no replicas, and need not plan these queries.
     WHERE EXISTS (SELECT FROM pg_subscription_rel) OR (SELECT captures_replicated FROM outbox.installation)
$$;
COMMENT ON FUNCTION outbox.subscription_problems IS 'Internal. The part of outbox.problems() that concerns logical replicas.';

-- All problems together, and the status that follows from them.

CREATE OR REPLACE FUNCTION outbox.problems(
    max_delay    interval DEFAULT '5 minutes',
    OUT severity text,
    OUT problem  text,
    OUT relay    text,
    OUT lane     smallint,
    OUT detail   text
) RETURNS SETOF record
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS $$
    SELECT * FROM outbox.relay_problems(max_delay)
    UNION ALL SELECT * FROM outbox.database_problems()
    UNION ALL SELECT * FROM outbox.inbox_problems(max_delay)
    UNION ALL SELECT * FROM outbox.queue_problems()
    UNION ALL SELECT * FROM outbox.pull_problems(max_delay)
    UNION ALL SELECT * FROM outbox.webhook_problems(max_delay)
    UNION ALL SELECT * FROM outbox.certificate_problems()
    UNION ALL SELECT * FROM outbox.job_problems()
    UNION ALL SELECT * FROM outbox.schedule_problems(max_delay)
    UNION ALL SELECT * FROM outbox.trigger_problems()
    UNION ALL SELECT * FROM outbox.inheritance_problems()
    UNION ALL SELECT * FROM outbox.subscription_problems(max_delay)
    UNION ALL SELECT * FROM outbox.worker_problems(max_delay)
    UNION ALL SELECT * FROM outbox.node_problems(max_delay)
    $$;
COMMENT ON FUNCTION outbox.problems IS
    'Returns the current problems, with the severity failing or degraded. docs/how-to/troubleshooting.md has a section for '
    'each.';

CREATE OR REPLACE FUNCTION outbox.health(
    max_delay   interval DEFAULT '5 minutes',
    OUT status  text,
    OUT reasons text[]
) RETURNS record
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_health';
COMMENT ON FUNCTION outbox.health IS
    'Returns the status ok, degraded or failing, and the reasons, worst first. Events that have waited longer than max_delay '
    'are late. The status is failing if the library is not preloaded. Errors: null_value_not_allowed.';

-- The privileges that each purpose needs. They are ordinary grants to the role itself, and nothing records the purpose. So
-- a longer list in a later version reaches a role only when an administrator repeats the call. No purpose uses a
-- predefined role such as pg_monitor, which would also apply to other databases.
CREATE OR REPLACE FUNCTION outbox.grant_access(role regrole, VARIADIC purposes text[]) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    needs CONSTANT jsonb := '{
        "application": {"EXECUTE": ["emit", "schedule", "unschedule"]},
        "migration": {
            "EXECUTE": ["track", "track_schema", "alter_rule", "untrack", "rule_of", "preview", "adopt", "adopted_row",
                        "capture_off", "backfill", "register_schema", "event_schema", "asyncapi"],
            "SELECT": ["rules", "jobs"]},
        "testing": {"EXECUTE": ["flush"], "SELECT": ["event", "scheduled"]},
        "webhooks": {
            "EXECUTE": ["create_webhook", "alter_webhook", "drop_webhook", "ping_webhook", "rotate_webhook_secret", "ascii_json",
                        "pause_destination", "resume_destination", "retry_now", "resend", "discard_dead", "distribute_config"],
            "SELECT": ["webhooks", "webhook_attempts"]},
        "operator": {
            "EXECUTE": ["health", "problems", "destination_status", "history", "metrics", "log_size", "free_disk_space", "kept_by",
                        "stats", "capture_stats", "delay_stats", "inbox_stats", "pull_stats", "queue_stats", "reset_stats",
                        "trace", "trace_event", "trace_entity", "trace_row", "verify", "rule_of",
                        "events", "find_relay", "lane_of", "state_of", "claimed_at", "claim_count", "processed_at", "unsettled",
                        "pause_destination", "resume_destination", "drain_destination", "retry_now", "skip_event", "resend",
                        "discard_dead", "reclaim", "replay", "backfill", "cancel_job", "reconcile", "unschedule",
                        "create_webhook", "alter_webhook", "ping_webhook", "rotate_webhook_secret", "distribute_config"],
            "SELECT": ["destinations", "webhooks", "jobs", "rules", "slices", "stat_archive", "stat_relay",
                       "event", "outbox", "parked", "inbox_parked", "pull_dead", "capture_failure", "scheduled",
                       "dead_letters", "retries", "blocked_keys", "webhook_attempts"],
            "DELETE": ["scheduled"]}}'::jsonb
        || (SELECT jsonb_build_object('backup', jsonb_build_object('SELECT', jsonb_agg(relname)))
              FROM pg_extension JOIN pg_class AS c ON c.oid = ANY (extconfig) WHERE extname = 'outbox_relay');
    choices CONSTANT text := (SELECT format('The purposes are %s.', string_agg(key, ', ' ORDER BY key)) FROM jsonb_each(needs));
    unknown CONSTANT text := (SELECT min(quote_nullable(p)) FROM unnest(purposes) AS p WHERE (needs ? p) IS NOT TRUE);
    item record;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE oid = role) OR coalesce(cardinality(purposes), 0) = 0 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a role and at least one purpose are required', HINT = choices;
    ELSIF unknown IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = format('unknown purpose %s', left(unknown, 100)),
              HINT = choices || ' Pass each as a separate argument.';
    END IF;
    -- Of two concurrent grants on one object, the second would fail with "tuple concurrently updated".
    PERFORM pg_advisory_xact_lock(hashtextextended('outbox.grant_access', 0));
    FOR item IN
        SELECT 'USAGE ON SCHEMA outbox' AS what, has_schema_privilege('outbox', 'USAGE WITH GRANT OPTION') AS is_grantable
        UNION
        SELECT concat(privilege, CASE privilege WHEN 'EXECUTE' THEN ' ON ROUTINE ' ELSE ' ON TABLE ' END, object),
               CASE privilege WHEN 'EXECUTE' THEN has_function_privilege(object::regproc, 'EXECUTE WITH GRANT OPTION')
                              ELSE has_table_privilege(object, privilege || ' WITH GRANT OPTION') END
          FROM unnest(purposes) AS purpose, jsonb_each(needs -> purpose) AS n (privilege, names),
               jsonb_array_elements_text(names) AS name, format('outbox.%I', name) AS object
         ORDER BY is_grantable, what
    LOOP
        -- GRANT itself only warns if the caller has a privilege, but may not pass it on.
        IF NOT item.is_grantable THEN
            RAISE insufficient_privilege USING MESSAGE = format('permission denied to grant %s', item.what),
                  DETAIL = 'Nothing was granted.', HINT = 'Call outbox.grant_access() as a superuser.';
        END IF;
        EXECUTE format('GRANT %s TO %s', item.what, role);
    END LOOP;
END
$$;
COMMENT ON FUNCTION outbox.grant_access IS
    'Grants a role what it needs in this database for each purpose: application, migration, testing, webhooks, operator or '
    'backup. The call can be repeated, and revokes nothing. Errors: invalid_parameter_value, insufficient_privilege.';

-- The privileges on the objects that are new in 1.5. Those on older objects belong to the administrator.

REVOKE ALL ON FUNCTION outbox.dead_letter_depth, outbox.is_partial_truncation, outbox.queue_problems FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.certificate_problems, outbox.imminent_expiry FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.destination_status, outbox.inbox_status, outbox.is_stalled, outbox.lane_outcomes, outbox.lane_status,
    outbox.pull_status, outbox.relay_status, outbox.only_deaths, outbox.unroutable_since, outbox.webhook_status FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.force_drop_relay, outbox.grant_access FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.numbers_in_log, outbox.table_without_ids, outbox.trace_destinations, outbox.trace_relays FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.destination_status TO pg_monitor;
GRANT EXECUTE ON FUNCTION outbox.ack_events TO PUBLIC;

REVOKE ALL ON FUNCTION outbox.index_rules FROM PUBLIC;
REVOKE ALL ON outbox.rule_index FROM PUBLIC;
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.rule_index
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.rule_index ENABLE REPLICA TRIGGER skip_replicated_row;
SELECT outbox.index_rules();

REVOKE ALL ON FUNCTION outbox.is_compatibility_view, outbox.replaced_table_problems FROM PUBLIC;
REVOKE ALL ON outbox.vacated_name FROM PUBLIC;
SELECT pg_catalog.pg_extension_config_dump('outbox.vacated_name', '');
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.vacated_name
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.vacated_name ENABLE REPLICA TRIGGER skip_replicated_row;

-- The privileges on the functions for Citus that are new in 1.5.

REVOKE ALL ON FUNCTION outbox.warn_of_other_nodes, outbox.note_other_nodes, outbox.hidden_by_trigger FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.note_other_nodes TO PUBLIC;

CREATE TRIGGER note_scheduled AFTER INSERT OR UPDATE ON outbox.scheduled_event FOR EACH ROW EXECUTE FUNCTION outbox.note_scheduled();
ALTER TABLE outbox.scheduled_event ENABLE ALWAYS TRIGGER note_scheduled;
REVOKE ALL ON FUNCTION outbox.note_scheduled FROM PUBLIC;

-- New objects belong to the role that runs the update, but the extension uses them as the owner of the log. If that role is no
-- longer a superuser, it must own them. A SECURITY DEFINER function keeps its owner, whose privileges it may need.
DO $$
DECLARE
    log_owner CONSTANT regrole := (SELECT relowner FROM pg_catalog.pg_class WHERE oid = 'outbox.event'::regclass);
    object text;
BEGIN
    IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE oid = log_owner) THEN
        RETURN;
    END IF;
    FOR object IN SELECT type || ' ' || identity
                    FROM pg_catalog.pg_depend, pg_catalog.pg_identify_object(classid, objid, 0)
                   WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_catalog.pg_extension WHERE extname = 'outbox_relay')
                     AND (objid IN (SELECT oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'v') AND relowner <> log_owner)
                          OR objid IN (SELECT oid FROM pg_catalog.pg_proc WHERE NOT prosecdef AND proowner <> log_owner)) LOOP
        EXECUTE pg_catalog.format('ALTER %s OWNER TO %s', object, log_owner);
    END LOOP;
END
$$;
