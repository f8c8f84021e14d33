
-- What capture stores besides events. A rule itself is the argument of its trigger.

CREATE TABLE outbox.capture_failure (
    id        bigint      PRIMARY KEY,
    failed_at timestamptz NOT NULL,
    xid       xid8        NOT NULL,
    target    regclass    NOT NULL,
    operation text        NOT NULL,
    row_key   jsonb,
    row_data  jsonb,
    sqlstate  text        NOT NULL,
    message   text        NOT NULL,
    detail    text,
    hint      text,
    context   text
);
COMMENT ON TABLE outbox.capture_failure IS
    'Changes whose event could not be built, under rules with "on_failure": "record". outbox.reconcile() emits the events and '
    'removes these rows.';
COMMENT ON COLUMN outbox.capture_failure.id IS 'Taken from the clock of event IDs, which orders a failure among the events.';
COMMENT ON COLUMN outbox.capture_failure.failed_at IS 'The time of the last attempt to build the event.';
COMMENT ON COLUMN outbox.capture_failure.xid IS 'Top-level transaction of the change.';
COMMENT ON COLUMN outbox.capture_failure.target IS 'The changed table or partition.';
COMMENT ON COLUMN outbox.capture_failure.operation IS
    'insert, update or delete. An update counts as an insert if the row starts to match the rule''s condition, and as a delete '
    'if it stops matching.';
COMMENT ON COLUMN outbox.capture_failure.row_key IS 'The key and tenant columns of the row, as text. Null if they could not be read.';
COMMENT ON COLUMN outbox.capture_failure.row_data IS
    'The unmasked columns that the event needs, as text. For a delete, they are those of the old row. Null if they could not be '
    'read or are too large.';
COMMENT ON COLUMN outbox.capture_failure.sqlstate IS 'The code of the error. Its texts are in message, detail, hint and context.';

CREATE TABLE outbox.schema_history (
    source      text        CHECK (source IN ('rule', 'emit')),
    name        text,
    version     integer,
    target      text,
    event_types jsonb       NOT NULL,
    schema      jsonb,
    created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (source, name, version)
);
COMMENT ON TABLE outbox.schema_history IS
    'The schema versions of rules with a contract, by prefix, and of registered event types.';
COMMENT ON COLUMN outbox.schema_history.event_types IS 'Maps each event type to its operation.';
COMMENT ON COLUMN outbox.schema_history.schema IS 'Null if the event type was unregistered.';

CREATE TABLE outbox.lost_trigger (
    target       regclass,
    trigger_name name,
    rule         text,
    comment      text,
    lost_at      timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (target, trigger_name)
);
COMMENT ON TABLE outbox.lost_trigger IS
    'The triggers of tracked and adopted tables that a command has dropped, replaced or renamed. A row stays until its trigger '
    'is back, or until outbox.track() or outbox.untrack() is called for the table.';
COMMENT ON COLUMN outbox.lost_trigger.rule IS 'The rule that the trigger had. Null for an adopted table.';
COMMENT ON COLUMN outbox.lost_trigger.comment IS 'The trigger''s comment, which holds the names of formerly hidden columns.';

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
