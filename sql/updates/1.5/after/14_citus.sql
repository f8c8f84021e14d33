
-- The privileges on the functions for Citus that are new in 1.5.

REVOKE ALL ON FUNCTION outbox.warn_of_other_nodes, outbox.note_other_nodes, outbox.hidden_by_trigger FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.note_other_nodes TO PUBLIC;
