
-- The privileges on the objects that are new in 1.5. Those on older objects belong to the administrator.

REVOKE ALL ON FUNCTION outbox.dead_letter_depth, outbox.queue_problems FROM PUBLIC;
