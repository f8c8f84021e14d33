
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
        DELETE FROM outbox.webhook_state;
        DELETE FROM outbox.webhook_attempt;
        DELETE FROM outbox.webhook_change;
    END IF;
END
$$;

ALTER TABLE outbox.webhook_state ADD outage_since timestamptz;
COMMENT ON COLUMN outbox.webhook_state.outage_since IS 'When a second delivery failed, without a success since the first. Meaningless if failing_since is null.';

ALTER TABLE outbox.webhook_delivery ADD first_failed_at timestamptz;
COMMENT ON COLUMN outbox.webhook_delivery.first_failed_at IS 'The start of its retry schedule. Resuming the webhook clears it.';
