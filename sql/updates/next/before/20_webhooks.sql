
-- The failure policy of each webhook.

ALTER TABLE outbox.webhook_state ADD mostly_failing_since timestamptz, ADD policy bigint[];
COMMENT ON COLUMN outbox.webhook_state.mostly_failing_since IS
    'Since when more events have begun to wait than were delivered, while several keys fail. Successes do not reset it.';
COMMENT ON COLUMN outbox.webhook_state.policy IS 'Internal. The failure policy, as the worker has saved it. Null without a backlog.';

COMMENT ON COLUMN outbox.webhook_delivery.effect IS
    'Set only for a webhook with the option "mirror", like entity_type and entity_id: none, row, replayed row, truncate or '
    'partial truncate.';

ALTER TABLE outbox.webhook_change ADD keeps_loss boolean;
COMMENT ON COLUMN outbox.webhook_change.keeps_loss IS 'The retry does not clear the report of lost events.';
