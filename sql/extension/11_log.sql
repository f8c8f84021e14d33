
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
