
CREATE TRIGGER note_scheduled AFTER INSERT OR UPDATE ON outbox.scheduled_event FOR EACH ROW EXECUTE FUNCTION outbox.note_scheduled();
ALTER TABLE outbox.scheduled_event ENABLE ALWAYS TRIGGER note_scheduled;
REVOKE ALL ON FUNCTION outbox.note_scheduled FROM PUBLIC;
