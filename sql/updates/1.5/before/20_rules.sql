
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
