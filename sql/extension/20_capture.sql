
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
    'nothing. Errors: invalid_parameter_value, also if the rule would give up something that the call does not name, '
    'undefined_column, wrong_object_type, invalid_table_definition if the table has no usable key, duplicate_object if it has a '
    'conflicting trigger.';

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
           outbox.rule_of(t.tgargs) AS rule,
           ARRAY(SELECT jsonb_path_query(outbox.rule_of(t.tgargs), '$.hidden[*]') #>> '{}') AS hidden
      FROM pg_catalog.pg_trigger t
     WHERE t.tgfoid = 'outbox.capture()'::regprocedure
       AND t.tgnargs = 1
       AND (t.tgtype & 1) = 1       -- the row trigger; its TRUNCATE twin carries the same rule
       AND t.tgparentid = 0
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits JOIN pg_catalog.pg_trigger AS original ON original.tgrelid = inhparent
                        WHERE inhrelid = t.tgrelid AND original.tgname = t.tgname AND outbox.is_hypertable(inhparent));
COMMENT ON VIEW outbox.rules IS
    'The tracked tables, their rules, and the columns that are hidden because they may hold a secret. The rule is null if the '
    'argument of a manually created trigger is not JSON. Writes to that table then fail.';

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
