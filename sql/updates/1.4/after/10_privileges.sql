
-- The privileges on the objects that are new in 1.4. Those on older objects belong to the administrator.

REVOKE ALL ON FUNCTION outbox.inheritance_problems FROM PUBLIC;
-- Whoever may read the view outbox.rules calls it.
GRANT EXECUTE ON FUNCTION outbox.is_hypertable TO PUBLIC;
