"""What Citus relies on, without Citus: prepared changes of the configuration, and the names that it gives to triggers."""

import psycopg
import pytest

from harness import citus, roles
from harness.waiting import wait_until

HANDLER = ("CREATE TABLE seen (event jsonb);"
           " CREATE FUNCTION see(jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO public.seen VALUES ($1)';")


def prepare(pg, sql):
    with pg.connect() as session:
        session.execute(f"BEGIN; {sql}; PREPARE TRANSACTION 'change'")


def test_the_extension_and_its_relays_can_be_changed_in_prepared_transactions(make_server):
    pg = make_server().start()
    prepare(pg, f"""CREATE EXTENSION outbox_relay; {HANDLER} SELECT outbox.create_relay('first', '{{"handler": "see"}}')""")
    pg.restart("immediate")
    pg.execute("COMMIT PREPARED 'change'")
    pg.execute("SELECT outbox.emit('t', '{}')")
    wait_until(lambda: pg.value("SELECT count(*) = 1 FROM seen"), 30)
    prepare(pg, "SELECT outbox.pause_destination('relay', 'first')")
    pg.execute("ROLLBACK PREPARED 'change'")
    prepare(pg, """SELECT outbox.create_relay('second', '{"handler": "see"}')""")
    pg.execute("COMMIT PREPARED 'change'")
    pg.execute("SELECT outbox.emit('t', '{}')")
    wait_until(lambda: pg.value("SELECT count(*) = 3 FROM seen"), 30)
    prepare(pg, "DROP EXTENSION outbox_relay")
    pg.execute("COMMIT PREPARED 'change'")
    wait_until(lambda: not pg.value("SELECT count(*) FROM pg_stat_activity WHERE datname = 'postgres'"
                                    " AND backend_type ~ 'outbox'"), 30)


def test_a_coalescing_rule_works_under_the_trigger_name_of_a_shard(brokerless):
    pg = brokerless
    pg.execute("""CREATE TABLE t_102008 (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
                  CREATE TABLE part_102009 PARTITION OF t_102008 DEFAULT;
                  CREATE TRIGGER "!outbox_capture_102008" AFTER INSERT OR UPDATE OR DELETE ON t_102008
                      FOR EACH ROW EXECUTE FUNCTION outbox.capture('{"entity": "t", "coalesce": true}')""")
    prepare(pg, "INSERT INTO t_102008 VALUES (1, 1); UPDATE t_102008 SET n = 2")
    pg.execute("COMMIT PREPARED 'change'")
    assert pg.execute("SELECT event_type, payload -> 'data' FROM outbox.event") == [("t.created", {"id": 1, "n": 2})]


@pytest.mark.core
def test_a_table_in_the_catalog_of_citus_gets_only_the_rules_that_work_on_shards(brokerless):
    pg = brokerless
    with pg.connect() as session:
        session.execute(citus.IMITATION)
    for table, rule, reason in [("t", '{"serialize": "commit"}', "deadlock"), ("t", '{"verbs": {"truncate": "gone"}}', "TRUNCATE"),
                                ("t", '{"enrich": {"n": "SELECT count(*) FROM ordinary"}}', "cannot read tables"),
                                ("ordinary", '{"enrich": {"n": "SELECT count(*) FROM t"}}', "rows are in shards"),
                                ("reference", "{}", "each copy")]:
        with pytest.raises(psycopg.errors.FeatureNotSupported, match=reason):
            pg.execute("SELECT outbox.track(%s, %s)", (table, rule))
    assert pg.value("SELECT outbox.track('t') #> '{verbs,truncate}'") is None
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="repeat events"):
        pg.execute('ALTER TABLE t ENABLE ALWAYS TRIGGER "!outbox_capture"')
    assert "no effect on the shards" in roles.warnings(pg, "postgres", "SELECT outbox.capture_off()")[0]
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="not the coordinator"):
        pg.execute("SELECT outbox.distribute_config()")


def test_a_call_on_a_coordinator_reaches_the_workers_or_says_that_it_does_not(brokerless):
    pg = brokerless
    pg.execute(f"""{HANDLER} SELECT outbox.create_relay('r', '{{"handler": "see"}}')""")
    assert citus.caveats(pg, "TABLE outbox.destinations") == []
    with pg.connect() as session:
        session.execute(f"{citus.IMITATION}; {citus.IMITATED_NODES}; SELECT outbox.track('t')")
    for view in "destinations", "webhooks", "webhook_attempts", "dead_letters", "retries", "jobs", "stat_relay":
        assert citus.caveats(pg, f"TABLE outbox.{view}") == ["NOTICE"], view
    for call in ("""replay('r', '{"from": "beginning"}')""", "trace_row('t', '1')", "verify('r')", "resend('relay', 'r')",
                 "pause_destination('relay', 'r')", "resume_destination('relay', 'r')"):
        assert citus.caveats(pg, f"SELECT outbox.{call}") == ["WARNING"], call
    assert citus.caveats(pg, "SELECT outbox.health()") == []
    assert "another may" in pg.value("SELECT detail FROM outbox.trace_event(gen_random_uuid())")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="node worker:5432: down"):
        pg.execute("CALL outbox.drain_destination('relay', 'r')")
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="by time on Citus"):
        pg.execute("SELECT outbox.reconcile('t', now())")
