"""A million events: in one transaction, as a backlog, beside an open transaction. The worker's memory stays flat."""

import time

import pytest

from harness import checker
from harness.consumer import read_queue
from harness.memory import PeakMemory
from harness.waiting import wait_until

MEMORY_LIMIT = 100 * 2**20
CLASSIC = {"x-queue-mode": "lazy"}      # the queue's messages wait on the broker's disk, not in its memory


def prepare(stage):
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, **CLASSIC)
    stage.pg.execute("CREATE TABLE IF NOT EXISTS bulk (id bigint PRIMARY KEY, body text); SELECT outbox.track('bulk')")


def insert(stage, events, transactions):
    with stage.pg.connect() as session:
        share = events // transactions
        for number in range(transactions):
            session.execute("INSERT INTO bulk SELECT i, repeat('x', 300) FROM generate_series(%s::bigint, %s::bigint) AS i",
                            (number * share + 1, (number + 1) * share))


def drain(stage, events):
    """Connects the relay; returns seconds until all is confirmed, and the lane's peak memory."""
    memory = PeakMemory(stage.lane_pid())
    began = time.monotonic()
    stage.connect_broker()
    stage.wait_confirmed(events, timeout=events / 1000 + 60)
    return time.monotonic() - began, memory.finish()


def run(stage, note, events, transactions):
    prepare(stage)
    insert(stage, events, transactions)
    seconds, peak = drain(stage, events)
    report = stage.report(timeout=events / 1000 + 60)
    note(f"{events / seconds:.0f} events/s, lane's peak memory {peak / 2**20:.1f} MB; {report}")
    assert report.exact(), report
    assert 0 < peak < MEMORY_LIMIT
    return seconds, peak


MILLION = pytest.param(1_000_000, marks=pytest.mark.long)


@pytest.mark.server(connected=False)
@pytest.mark.parametrize("events", [20_000, MILLION])
def test_one_transaction_of_very_many_events_is_delivered_in_flat_memory(stage, note, events):
    run(stage, note, events, transactions=1)


@pytest.mark.server(connected=False)
@pytest.mark.parametrize("events", [20_000, MILLION])
@pytest.mark.long
def test_a_backlog_of_very_many_events_is_delivered_in_flat_memory(stage, note, events):
    run(stage, note, events, transactions=events // 1000)


@pytest.mark.server(connected=False)
@pytest.mark.parametrize("events", [20_000, MILLION])
def test_an_open_transaction_beside_it_changes_nothing(stage, note, events):
    with stage.pg.connect(autocommit=False) as session:
        session.execute("CREATE TABLE unrelated (id int)")
        session.execute("SELECT pg_current_xact_id()")
        run(stage, note, events, transactions=100)


@pytest.mark.server(connected=False)
@pytest.mark.long
def test_rows_of_a_megabyte_are_delivered_in_flat_memory(stage, note):
    prepare(stage)
    with stage.pg.connect() as session:
        session.execute("""INSERT INTO bulk
            SELECT i, (SELECT string_agg(md5(i::text || j::text), '') FROM generate_series(1, 32768) AS j)
              FROM generate_series(1, 150) AS i""")
    _, peak = drain(stage, 150)
    committed = checker.committed_events(stage.pg)
    messages = read_queue(stage.broker, stage.queue, {row[0] for row in committed})
    note(f"lane's peak memory {peak / 2**20:.1f} MB")
    assert checker.check(committed, messages).exact()
    assert all(len(message.envelope["payload"]["data"]["body"]) == 2**20 for message in messages)
    assert peak < MEMORY_LIMIT


@pytest.mark.server(connected=False, bound=False)
@pytest.mark.long
def test_one_refused_in_a_thousand_of_a_million_lets_all_others_through_in_flat_memory(stage, note):
    """Each has a key of its own. The refused ones go to a queue that takes one message, until it takes more."""
    refused, others = 1000, 999_000
    stage.broker.declare(stage.queue, binding="good", **CLASSIC)
    stage.broker.declare("short", binding="refused", **{"x-max-length": 1, "x-overflow": "reject-publish"})
    try:
        for first in range(0, 1_000_000, 50_000):
            stage.pg.execute("SELECT outbox.emit(CASE WHEN i %% 1000 = 0 THEN 'refused' ELSE 'good' END, '{}', 'thing', i::text)"
                             " FROM generate_series(%s::int, %s::int) AS i", (first + 1, first + 50_000))
        seconds, peak = drain(stage, others)
        wait_until(lambda: stage.stats()["backlog"] == 0, 120, "all is delivered or parked")
        parked = stage.stats()["parked"]
        assert refused - 5 <= parked < refused, "all but what the short queue has"
        good = [row for row in checker.committed_events(stage.pg) if int(row[3]) % 1000]
        report = checker.check(good, read_queue(stage.broker, stage.queue, {row[0] for row in good}, timeout=600, keep=False))
        note(f"{others / seconds:.0f} events/s beside {parked} parked ones, lane's peak memory {peak / 2**20:.1f} MB; {report}")
        assert report.exact(), report
        assert 0 < peak < MEMORY_LIMIT
    finally:
        stage.broker.delete(queues=["short"])


@pytest.mark.server(connected=False)
@pytest.mark.long
def test_a_relay_that_settled_millions_reads_the_next_event_at_once(stage, note):
    run(stage, note, 1_000_000, transactions=1000)
    began = time.monotonic()
    stage.pg.execute("UPDATE bulk SET body = 'new' WHERE id = 1")
    wait_until(lambda: stage.broker.depth(stage.queue) == 1, 10, "the event arrives", interval=0.01)
    note(f"one event behind a settled million arrives in {time.monotonic() - began:.3f} s")
