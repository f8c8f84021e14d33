
ALTER TABLE outbox.relay ADD guarded_at timestamptz;
COMMENT ON COLUMN outbox.relay.guarded_at IS
    'When the migration guard paused this relay. It equals paused_at until a user pauses the relay again.';

-- Version 1.2 marks the guard's pause only with this text.
UPDATE outbox.relay SET guarded_at = paused_at WHERE paused_by = 'the migration guard';
