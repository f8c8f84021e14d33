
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
