
ALTER TABLE outbox.installation ADD guarded_at timestamptz;
COMMENT ON COLUMN outbox.installation.guarded_at IS
    'When the migration guard paused the relay "default". It equals the relay''s paused_at until a user pauses it again.';

-- Version 1.2 marks the guard's pause only with this text.
UPDATE outbox.installation SET guarded_at = paused_at FROM outbox.relay WHERE name = 'default' AND paused_by = 'the migration guard';
