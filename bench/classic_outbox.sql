-- The classic outbox: a row per event with its state, and the indexes that its pollers need.
CREATE TABLE classic_outbox (
    id bigserial PRIMARY KEY, event_id uuid NOT NULL DEFAULT gen_random_uuid() UNIQUE, event_type text NOT NULL,
    entity_type text NOT NULL, entity_id text NOT NULL, payload jsonb NOT NULL, workspace_id text, project_id text,
    initiator_id text, initiator_type text NOT NULL DEFAULT 'USER', created_at timestamptz NOT NULL DEFAULT now(),
    processed_at timestamptz, claimed_at timestamptz);
CREATE INDEX ON classic_outbox (id) WHERE processed_at IS NULL AND claimed_at IS NULL;
CREATE INDEX ON classic_outbox (claimed_at) WHERE processed_at IS NULL AND claimed_at IS NOT NULL;
CREATE INDEX ON classic_outbox (processed_at) WHERE processed_at IS NOT NULL;
