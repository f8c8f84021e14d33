
-- An archive belongs to one log. That of an updated database goes on.

ALTER TABLE outbox.archive ADD log_id uuid;
UPDATE outbox.archive SET log_id = (SELECT log_id FROM outbox.installation);
COMMENT ON COLUMN outbox.archive.log_id IS
    'If it is null or differs from outbox.installation, the archive was restored or copied, and is paused.';
