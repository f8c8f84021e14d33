
-- The changes of release 1.5.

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

ALTER TABLE outbox.relay ADD lost_at timestamptz;

CREATE TYPE outbox.status AS (kind text, name text, lane smallint, severity text, condition text, problem text, since timestamptz,
                              oldest_pending timestamptz, backlog bigint, is_critical boolean, detail text);

ALTER TABLE outbox.webhook_delivery ADD effect text, ADD entity_type text, ADD entity_id text;
CREATE INDEX webhook_delivery_dead_row ON outbox.webhook_delivery (key_hash) WHERE dead AND entity_id IS NOT NULL;
CREATE INDEX webhook_delivery_truncation ON outbox.webhook_delivery (webhook_id, entity_type, id) WHERE effect = 'truncate';

ALTER TABLE outbox.webhook_state ADD replaced bigint NOT NULL DEFAULT 0, ADD delete_routes jsonb;
ALTER TABLE outbox.undelivered DROP CONSTRAINT undelivered_state_check, ADD CHECK (state IN ('discarded', 'dropped', 'replaced'));
