
CREATE TRIGGER note_filter_change BEFORE UPDATE OF options ON outbox.relay FOR EACH ROW EXECUTE FUNCTION outbox.note_filter_change();
CREATE TRIGGER note_filter_change BEFORE UPDATE OF options ON outbox.webhook FOR EACH ROW EXECUTE FUNCTION outbox.note_filter_change();
