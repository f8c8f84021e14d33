"""A Citus cluster delivers to a real Kafka while its nodes are killed, and while it grows."""

import json
import random
import threading
from collections import defaultdict
from contextlib import suppress

import psycopg
import pytest

from harness import citus, seeds
from harness.destinations import RealKafka
from harness.waiting import wait_until

pytestmark = [citus.needed, pytest.mark.citus, pytest.mark.long]

KEYS, KILLS, WRITERS = 200, 10, 3


def write(pg, chance, stop, spanning):
    """Each transaction counts up in several shards. One that rolls back writes a value that no commit does."""
    while not stop.wait(0.05):
        with suppress(psycopg.Error), pg.connect() as session:
            while not stop.wait(0.02):
                keys, rolls_back = sorted(chance.sample(range(1, KEYS + 1), chance.randint(1, 4))), chance.random() < 0.1
                with session.transaction(force_rollback=rolls_back):
                    for key in keys:
                        session.execute("UPDATE counters SET n = n + %s WHERE id = %s", (-10 ** 6 if rolls_back else 1, key))
                spanning.append(len(keys) > 1 and not rolls_back)


def test_no_event_is_lost_false_or_out_of_order_through_kills_and_a_rebalance(make_server, real_kafka, note):
    cluster, kafka = citus.Cluster(make_server).install(), RealKafka(real_kafka)
    pg, chance, stop, spanning = cluster.coordinator, random.Random(seeds.chosen()), threading.Event(), []
    kafka.attach(pg)
    cluster.distribute()
    for statement in ("CREATE TABLE counters (id int PRIMARY KEY, n int)", "SELECT create_distributed_table('counters', 'id')",
                      """SELECT outbox.track('counters', '{"coalesce": true}')""",
                      f"INSERT INTO counters SELECT i, 0 FROM generate_series(1, {KEYS}) AS i"):
        pg.execute(statement)

    def kill_nodes(count):
        for _ in range(count):
            wait_until(lambda before=len(spanning): len(spanning) > before + 100, 120)
            node = chance.choice([pg, *cluster.workers])
            node.crash()
            node.start()
        wait_until(lambda: not any(node.execute("TABLE pg_prepared_xacts") for node in cluster.workers), 120)

    writers = [threading.Thread(target=write, args=(pg, random.Random(chance.random()), stop, spanning)) for _ in range(WRITERS)]
    for writer in writers:
        writer.start()
    try:
        kill_nodes(KILLS // 2)
        cluster.workers.append(cluster.new_node())
        cluster.follow_guide("Add a node")
        cluster.install_rebalancing()
        cluster.follow_guide("Rebalance")
        kill_nodes(KILLS - KILLS // 2)
    finally:
        stop.set()
        for writer in writers:
            writer.join()
    for node in cluster.workers:
        wait_until(lambda node=node: not node.execute("TABLE pg_prepared_xacts"), 120)
        node.execute("CALL outbox.drain_destination('relay', 'r')")
        assert node.value("SELECT count(*) FROM outbox.event") > 0

    records = [json.loads(record.body) for record in kafka.read(kafka.route)]
    arrivals = defaultdict(list)
    for event in {event["event_id"]: event for event in records}.values():
        arrivals[event["payload"]["data"]["id"]].append(event["payload"]["data"]["n"])
    assert arrivals == {key: [*range(last + 1)] for key, last in pg.execute("SELECT id, n FROM counters")}
    events = sum(map(len, arrivals.values()))
    note(f"{events} events of {len(spanning)} transactions ({sum(spanning)} with several rows), {KILLS} kills, a third worker:"
         f" 0 lost, 0 phantom, each key in order, {len(records) - events} duplicates")
    cluster.wait_healthy()
    for node in pg, *cluster.workers:       # Citus logs the end of another node as an internal error
        node.provoked += ["WARNING:  FATAL:", "the database system is", "postmaster", "closed the connection"]
        # When its postmaster has died, Citus catches an error during the abort. That fails an assertion, even with Citus alone.
        node.provoked.append('FailedAssertion("InterruptHoldoffCount > 0", File: "xact.c"')
