"""A logical replica loses and invents no event while either server is killed, and a column is added at the source."""

import random
import threading
import time
from contextlib import suppress

import psycopg
import pytest

from harness import plane_workload, replicas, seeds, tracker
from harness.consumer import read_queue
from harness.waiting import wait_until


def keep_writing(source, workload, done):
    while not done.wait(0.05):
        with suppress(psycopg.OperationalError), source.connect(user=tracker.OWNER) as session:
            while not done.wait(0.002):
                workload.transaction(session)


# The replica commits asynchronously, and its WAL writer is idle, so a crash loses every commit that no lane has flushed.
@pytest.mark.server(**replicas.REPLICA, wal_writer_delay="10s", wal_writer_flush_after="1GB")
@pytest.mark.parametrize("kills", [2, pytest.param(20, marks=pytest.mark.long)])
def test_each_event_of_the_source_is_published_with_one_id(stage, make_server, note, kills):
    # The source has the rules too, so its log holds the expected events.
    source = tracker.install(make_server(**replicas.SOURCE, outbox_relay__databases="none").start().install())
    replica = tracker.install(stage.pg)
    replica.execute("""SELECT outbox.alter_relay('default', '{"exchange": "outbox", "exchange_type": "topic"}')""")
    with source.connect() as session:
        plane_workload.prepare(session)
    replicas.subscribe(source, replica)

    def await_progress():
        before = replica.value("SELECT count(*) FROM outbox.event")
        wait_until(lambda: replica.value("SELECT count(*) FROM outbox.event") > before + 20 and stage.stats().get("confirmed"), 60)
        time.sleep(chance.random() / 5)

    def add_column():
        source.execute("ALTER TABLE issue_links ADD points int DEFAULT 3")
        _, detail = replicas.wait_problem(replica, "subscription stalled", "run this here")
        replica.execute(detail.partition("run this here:")[2])

    seed, done = seeds.chosen(), threading.Event()
    chance = random.Random(seed)
    faults = [lambda: (source.crash(), source.start()), lambda: (replica.crash(), replica.start())] * kills
    faults.insert(kills, add_column)
    writer = threading.Thread(target=keep_writing, args=(source, plane_workload.Workload(seed), done))
    writer.start()
    try:
        for fault in faults:
            await_progress()
            fault()
    finally:
        done.set()
        writer.join()
    replicas.catch_up(source)
    stage.wait_settled()

    assert replicas.events(replica) == replicas.events(source)
    logged = dict(replica.execute("SELECT event_id::text, payload FROM outbox.event"))
    messages = read_queue(stage.broker, stage.queue, set(logged), 60)
    assert {message.event_id for message in messages} == set(logged)
    assert all(message.envelope["payload"] == logged[message.event_id] for message in messages)
    note(f"{kills} kills of each server: {len(logged)} events, 0 lost, 0 phantom, {len(messages) - len(logged)} duplicates with"
         f" the same event_id, SEED={seed}")
