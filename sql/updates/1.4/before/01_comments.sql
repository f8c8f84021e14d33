
-- These comments named the older functions for destinations. COMMENT waits for a VACUUM, so it comes before any lock that blocks
-- other sessions.
COMMENT ON COLUMN outbox.relay.log_id IS
    'If it differs from outbox.installation, the relay was restored or copied, and is paused until outbox.resume_destination().';
COMMENT ON TABLE outbox.parked IS
    'The events that relays could not deliver. A parked event is retried automatically, and a dead one is not. Change them with '
    'outbox.retry_now(), skip_event(), resend() and discard_dead().';
COMMENT ON COLUMN outbox.parked.reason IS
    'refused: the broker, handler or transform failed it. unroutable: its routing key reaches no queue. waiting: an earlier '
    'event of its key is parked, or its circuit is open. unfit: it can never be delivered as it is. skipped: outbox.skip_event() '
    'was called.';
COMMENT ON TABLE outbox.inbox_parked IS
    'Events that wait for a retry, and dead letters. Change them with outbox.retry_now(), skip_event(), resend() and '
    'discard_dead().';
