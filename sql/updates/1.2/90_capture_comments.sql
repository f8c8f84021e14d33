-- Replaces the older comments on the log and on capture.

COMMENT ON TABLE outbox.installation IS 'One row, which identifies the log of this database.';
COMMENT ON COLUMN outbox.installation.log_id IS
    'The UUID of the log, and the first part of the header outbox-epoch. A physical copy of the server keeps it. A template '
    'copy gets a new one.';
COMMENT ON COLUMN outbox.installation.database_oid IS
    'The database that owns this UUID. A copy with another OID generates a new UUID.';
COMMENT ON FUNCTION outbox.skip_replicated_row IS
    'Trigger function (ENABLE REPLICA) of every table in this schema. Discards the rows that logical replication applies.';
COMMENT ON FUNCTION outbox.start_keeper IS
    'Asks the launcher to start the keeper of this database at commit. CREATE EXTENSION does this automatically.';

COMMENT ON TABLE outbox.event IS
    'The append-only log of events. Only the extension''s own triggers, functions and workers can write to it.';
COMMENT ON COLUMN outbox.event.id IS
    'A unique, increasing hybrid logical clock, in microseconds since 1970. It orders the events of a transaction, and those of '
    'a row.';
COMMENT ON COLUMN outbox.event.slice IS 'The partition that holds the row. Readers do not need it.';
COMMENT ON COLUMN outbox.event.event_id IS 'A UUIDv7 that encodes id, unless the caller or an adopted table has supplied a UUID.';
COMMENT ON COLUMN outbox.event.event_type IS 'At most 255 bytes, because it is the default routing key.';
COMMENT ON COLUMN outbox.event.ordering_key IS 'If this is null, entity_id is the ordering key.';
COMMENT ON COLUMN outbox.event.created_at IS 'The time of capture. Use id, not this column, to order events.';
COMMENT ON TABLE outbox.slice IS 'The state of each partition of outbox.event. See also the view outbox.slices.';
COMMENT ON COLUMN outbox.slice.since IS 'When writing last moved to this slice.';
COMMENT ON COLUMN outbox.slice.until IS 'When writing moved on to the next slice. Null if this slice is current or free.';
COMMENT ON COLUMN outbox.slice.highest_id IS
    'The highest id at the last truncation, kept so that IDs never go backward. 0 if the slice was never truncated.';
COMMENT ON COLUMN outbox.slice.truncated_until IS
    'The value of until at the last truncation. Null if the slice was never truncated.';
COMMENT ON FUNCTION outbox.refuse_foreign_row IS
    'Trigger function of outbox.event. Raises object_not_in_prerequisite_state for writes that do not come from the extension.';
COMMENT ON FUNCTION outbox.commit_time IS
    'Returns when a transaction that wrote events committed. Null for prepared transactions, and for commits before the last '
    'server start or more than 65,536 transactions ago.';

COMMENT ON TABLE outbox.capture_failure IS
    'Changes whose event could not be built, under rules with "on_failure": "record". outbox.reconcile() emits the events and '
    'removes these rows.';
COMMENT ON COLUMN outbox.capture_failure.id IS 'Taken from the clock of event IDs, which orders a failure among the events.';
COMMENT ON COLUMN outbox.capture_failure.failed_at IS 'The time of the last attempt to build the event.';
COMMENT ON COLUMN outbox.capture_failure.target IS 'The changed table or partition.';
COMMENT ON COLUMN outbox.capture_failure.operation IS
    'insert, update or delete. An update counts as an insert if the row starts to match the rule''s condition, and as a delete '
    'if it stops matching.';
COMMENT ON COLUMN outbox.capture_failure.row_key IS 'The key columns of the row, as text. Null if they could not be read.';
COMMENT ON COLUMN outbox.capture_failure.row_data IS
    'The unmasked columns that the event needs, as text. For a delete, they are those of the old row. Null if they could not be '
    'read or are too large.';
COMMENT ON COLUMN outbox.capture_failure.sqlstate IS 'The code of the error. Its texts are in message, detail, hint and context.';
COMMENT ON TABLE outbox.emitted IS
    'Maps the UUIDs that callers have supplied to the IDs of their events, so that a repeated UUID makes no second event.';

COMMENT ON VIEW outbox.rules IS
    'The tracked tables and their rules. The rule is null if the argument of a manually created trigger is not JSON. Writes to '
    'that table then fail.';
COMMENT ON FUNCTION outbox.track IS
    'Starts capturing a table, or replaces its rule. Returns the rule with its defaults filled in. An equal rule changes '
    'nothing. Errors: invalid_parameter_value, undefined_column, wrong_object_type, invalid_table_definition if the table has '
    'no usable key, duplicate_object if it has a conflicting trigger.';
COMMENT ON FUNCTION outbox.alter_rule IS
    'Changes the given keys of a table''s rule, keeps the others, and returns the new rule. verbs, mask, enrich and lists are '
    'merged by member. Errors: undefined_object if the table is not tracked, and those of outbox.track().';
COMMENT ON FUNCTION outbox.untrack IS
    'Stops capturing a tracked or adopted table. Existing events are still delivered. Errors: undefined_object if the table is '
    'not tracked and if_exists is false.';
COMMENT ON FUNCTION outbox.preview IS
    'Returns the events that a change of a tracked table would produce, without writing anything. op is insert, update, delete '
    'or truncate. Pass null for a row that the operation lacks. Omitted columns are null, or unchanged in the new row of an '
    'update. Errors: undefined_object if the table is not tracked, insufficient_privilege unless the caller owns it, '
    'undefined_column, invalid_parameter_value.';
COMMENT ON FUNCTION outbox.capture_off IS
    'Suppresses capture for the rest of the transaction. At commit, one outbox.uncaptured event per table reports the number of '
    'changes, the user and the reason (at most 1024 bytes). Errors: invalid_parameter_value.';
COMMENT ON FUNCTION outbox.rule_of IS
    'Extracts the rule from the arguments of a trigger (pg_trigger.tgargs). Returns null if it is not JSON.';
COMMENT ON FUNCTION outbox.reconcile IS
    'Emits the missing events of a tracked table: those recorded in outbox.capture_failure and, with since, those of rows '
    'modified since then. updated_at and created_at name timestamp columns. Returns a row per event, whose reason is "failed", '
    '"changed without event" or "perhaps changed". Errors: insufficient_privilege unless the caller owns the table, '
    'undefined_object if it is not tracked, undefined_column.';
COMMENT ON FUNCTION outbox.emit IS
    'Writes a custom event in the current transaction, and returns its event_id. A second call with the same event_id emits '
    'nothing. A null initiator_type means USER. headers is an object of strings, numbers and booleans; reserved names are '
    'ignored. Errors: null_value_not_allowed, invalid_parameter_value, check_violation if the payload does not match its '
    'registered schema.';
