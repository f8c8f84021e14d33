
REVOKE ALL ON FUNCTION outbox.index_rules FROM PUBLIC;
REVOKE ALL ON outbox.rule_index FROM PUBLIC;
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.rule_index
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.rule_index ENABLE REPLICA TRIGGER skip_replicated_row;
SELECT outbox.index_rules();

REVOKE ALL ON FUNCTION outbox.is_compatibility_view, outbox.replaced_table_problems FROM PUBLIC;
REVOKE ALL ON outbox.vacated_name FROM PUBLIC;
SELECT pg_catalog.pg_extension_config_dump('outbox.vacated_name', '');
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.vacated_name
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.vacated_name ENABLE REPLICA TRIGGER skip_replicated_row;
