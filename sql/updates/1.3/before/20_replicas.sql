
ALTER TABLE outbox.installation ADD captures_replicated boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox.installation.captures_replicated IS
    'Set by outbox.capture_replicated(). New capture triggers then also fire for replicated changes.';
