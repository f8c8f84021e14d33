"""What runs only on the nodes of a Citus cluster, with an imitation of its catalog."""

from harness import citus


def test_a_new_shard_gets_the_notes_of_its_table(brokerless, discarding):
    session = discarding(f"""{citus.IMITATION}; {citus.IMITATED_NODES}; SELECT outbox.track('t');
                             COMMENT ON TRIGGER "!outbox_capture" ON t IS 'notes'; CREATE TABLE t_1 (id int PRIMARY KEY)""")
    session.execute("""CREATE TRIGGER "!outbox_capture_1" AFTER INSERT ON t_1 FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}');
                       SELECT outbox.warn_of_other_nodes()""")
    assert brokerless.value("SELECT obj_description(oid) FROM pg_trigger WHERE tgrelid = 't_1'::regclass") == "notes"
