
REVOKE ALL ON FUNCTION outbox.index_rules FROM PUBLIC;
REVOKE ALL ON outbox.rule_index FROM PUBLIC;
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.rule_index
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.rule_index ENABLE REPLICA TRIGGER skip_replicated_row;
SELECT outbox.index_rules();
