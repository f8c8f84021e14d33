"""A call on the coordinator of a real Citus cluster covers the workers, or says that it does not."""

import psycopg
import pytest

from harness import citus, roles
from harness.receiver import create_webhook
from harness.waiting import wait_until

pytestmark = [citus.needed, pytest.mark.citus, pytest.mark.long]

REPLAY = """SELECT outbox.replay('outbox.webhooks', '{"from": "beginning", "webhook": "w"}')"""


@pytest.fixture
def cluster(make_server, receiver):
    nodes = citus.Cluster(make_server).install()
    pg = nodes.coordinator
    create_webhook(pg, receiver, "w")
    nodes.distribute()
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, created_at timestamptz DEFAULT now(), updated_at timestamptz DEFAULT now())")
    pg.execute("SELECT create_distributed_table('t', 'id')")
    pg.execute("SELECT outbox.track('t')")
    pg.execute("INSERT INTO t SELECT generate_series(1, 20)")
    receiver.wait(20)
    return nodes


def test_a_drain_waits_for_the_workers(cluster, receiver):
    pg, worker = cluster.coordinator, cluster.workers[1]
    pg.execute("CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
    worker.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: worker.value("SELECT state = 'paused' FROM outbox.stats()"))
    pg.execute("DELETE FROM t")
    for call in "drain_destination('webhook', 'w', '1s')", "drain_destination('relay', 'outbox.webhooks', '1s')":
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=f"{worker.port}.*committed before the call"):
            roles.run(pg, "monitor", f"CALL outbox.{call}")
        assert pg.value(f"SELECT success FROM run_command_on_coordinator($$CALL outbox.{call}$$)")
    worker.execute("SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
    pg.execute("CALL outbox.drain_destination('webhook', 'w')")
    assert len(receiver.requests) == 40
    worker.stop()
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=f"node 127.0.0.1:{worker.port}"):
        pg.execute("CALL outbox.drain_destination('webhook', 'w')")


def test_what_covers_one_node_says_so(cluster, receiver):
    pg, worker = cluster.coordinator, cluster.workers[0]
    expected = {REPLAY: ["WARNING"], "SELECT outbox.trace_row('t', '1')": ["WARNING"], "TABLE outbox.webhooks": ["NOTICE"],
                "SELECT outbox.health()": [], "SELECT outbox.distribute_config()": [],
                "SELECT run_command_on_all_nodes($$SELECT outbox.resume_destination('webhook', 'w')$$)": []}
    assert {sql: citus.caveats(pg, sql) for sql in expected} == expected
    assert citus.caveats(worker, "TABLE outbox.webhooks") == []
    pg.execute(f"SELECT run_command_on_all_nodes($${REPLAY}$$)")
    receiver.wait(40)


def test_a_trace_does_not_deny_the_event_of_another_node(cluster):
    event = cluster.workers[0].value("SELECT event_id FROM outbox.event LIMIT 1")
    for node in cluster.coordinator, cluster.workers[1]:
        assert node.execute(f"SELECT state, detail FROM outbox.trace_event('{event}')") == [
            ("unknown", "this Citus node does not have it, but another may")]


def test_reconcile_makes_no_event_for_a_change_in_the_log_of_another_node(cluster):
    pg = cluster.coordinator
    reconcile = "SELECT count(*) FROM outbox.reconcile('%s', now() - interval '1 hour')"
    cluster.move_shard("t", 1)
    answers = pg.execute(f"SELECT result FROM run_command_on_all_nodes($${reconcile % 't'}$$)"
                         f" UNION ALL SELECT result FROM run_command_on_shards('t', $${reconcile}$$)")
    assert len(cluster.events()) == 20
    assert all("cannot reconcile" in answer for answer, in answers)
    pg.execute("CREATE TABLE here (LIKE t INCLUDING ALL); INSERT INTO here VALUES (1)")
    pg.execute("SELECT citus_add_local_table_to_metadata('here')")
    pg.execute("SELECT outbox.track('here')")
    pg.execute("INSERT INTO here VALUES (2)")
    assert pg.value(reconcile % "here") == 1
