"""outbox.verify(): two accounts of what became of each event agree, whatever happens; and it sees when one is cooked."""

import random
import time

import psycopg
import pytest

from harness import workload
from harness.waiting import wait_until
from harness.workload import Writers

NUMBERS = "SELECT event_type, captured, settled, pending, parked, dead, problem FROM outbox.verify(%s)"


def verify(stage, relay="default"):
    """{event type: (captured, settled, pending, parked, dead)}; nothing may be wrong."""
    rows = stage.pg.execute(NUMBERS, (relay,))
    assert [row for row in rows if row[-1]] == []
    assert all(row[1] == sum(row[2:6]) for row in rows), rows
    return {row[0]: row[1:6] for row in rows}


def problems(stage):
    return {row[0]: row[-1] for row in stage.pg.execute(NUMBERS, ("default",)) if row[-1]}


def emit(stage, event_type, count=1):
    stage.pg.execute("SELECT outbox.emit(%s, '{}') FROM generate_series(1, %s)", (event_type, count))


def cook(stage, sql):
    """As somebody does who can do everything."""
    with stage.pg.connect() as session:
        for table in ("event_0", "tally_0"):
            session.execute(f"ALTER TABLE outbox.{table} DISABLE TRIGGER ALL")
        assert session.execute(sql).rowcount == 1


def test_a_transaction_that_keeps_its_snapshot_is_refused(stage):
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        with pytest.raises(psycopg.errors.InvalidTransactionState, match="REPEATABLE READ or SERIALIZABLE"):
            session.execute(NUMBERS, ("default",))


def test_what_was_captured_is_settled_pending_parked_or_dead_by_type(stage):
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, binding="good.*")
    emit(stage, "good.one", 30)
    emit(stage, "bad.one", 7)
    emit(stage, "bad.two", 2)
    wait_until(lambda: stage.stats()["parked"] == 9, 20, "they are parked")
    stage.pg.execute("SELECT outbox.skip_event('relay', 'default', event_id::text, 'test')"
                     "  FROM (SELECT event_id FROM outbox.parked WHERE event_type = 'bad.one' ORDER BY id DESC LIMIT 1) AS last")
    stage.pause()
    emit(stage, "good.one", 5)
    assert verify(stage) == {"good.one": (35, 30, 5, 0, 0), "bad.one": (7, 0, 0, 6, 1), "bad.two": (2, 0, 0, 2, 0)}

    for since, until, found in (("-infinity", "infinity", 3), ("infinity", "-infinity", 0), ("290000-01-01", "4700-01-01 BC", 0)):
        assert len(stage.pg.execute("SELECT outbox.verify('default', %s, %s)", (since, until))) == found

    # Decisions and late deliveries move events from one column to another, and lose none.
    stage.pg.execute("SELECT outbox.discard_dead('relay', 'default', older_than => '0')")
    assert verify(stage)["bad.one"] == (7, 1, 0, 6, 0)
    stage.broker.declare(stage.queue)
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    wait_until(lambda: stage.stats()["parked"] == stage.stats()["backlog"] == 0, 30, "all are out")
    assert verify(stage) == {"good.one": (35, 35, 0, 0, 0), "bad.one": (7, 7, 0, 0, 0), "bad.two": (2, 2, 0, 0, 0)}


@pytest.mark.core
def test_it_finds_a_settled_event_that_was_taken_out_of_the_log_and_a_count_that_was_changed(stage):
    emit(stage, "a.b", 100)
    emit(stage, "c.d", 100)
    stage.wait_settled()
    verify(stage)
    cook(stage, "DELETE FROM outbox.event_0 WHERE id = (SELECT min(id) FROM outbox.event_0)")
    assert list(problems(stage)) == ["a.b"]
    assert problems(stage)["a.b"].startswith("1 more are accounted for than the log has")
    cook(stage, "UPDATE outbox.tally_0 SET events = events - 3 WHERE ctid ="
                " (SELECT ctid FROM outbox.tally_0 WHERE event_type = 'c.d' AND events > 3 LIMIT 1)")
    assert list(problems(stage)) == ["a.b", "c.d"]
    assert problems(stage)["c.d"].startswith("3 are neither settled nor waiting")


@pytest.mark.server(outbox_relay__max_claims=300, outbox_relay__batch_size=50)
@pytest.mark.long
def test_it_agrees_at_any_moment_while_writers_write_lanes_and_filters_change_and_connections_break(stage):
    with stage.pg.connect() as session:
        workload.prepare(session)
    stage.pg.execute("SELECT outbox.create_relay('second', '{\"lanes\": 2, \"exchange\": \"\", \"routing_key\": \"nowhere\", \"on_unroutable\": \"discard\"}')")
    writers = Writers(stage.pg, count=4, duration=60)
    chance = random.Random(3)
    filters = ["null", '"*.updated"', '["!*.updated"]', '"*.created"']
    try:
        for _ in range(12):
            for relay in ("default", "second"):
                stage.pg.execute("SELECT outbox.alter_relay(%s, jsonb_build_object('event_types', %s::jsonb, 'lanes', %s::int))",
                                 (relay, chance.choice(filters), chance.choice([1, 2, 3])))
            stage.pg.execute("SELECT outbox.reclaim('0 seconds')")
            for _ in range(5):
                time.sleep(chance.random() / 10)
                verify(stage)
                verify(stage, "second")
    finally:
        writers.stop()
    for relay in ("default", "second"):
        stage.pg.execute("CALL outbox.drain_destination('relay', %s, '10 minutes')", (relay,))
        # What the filter leaves out is drained from the start, and settled when the lane has passed it.
        wait_until(lambda: all(row[2:] == (0, 0, 0) for row in verify(stage, relay).values()), 60, "nothing waits")


def test_it_agrees_after_a_crash(stage):
    for _ in range(3):
        emit(stage, "a.b", 3000)
        wait_until(lambda: stage.stats().get("confirmed", 0) > 100, 20, "it relays")
        stage.pg.kill(stage.lane_pid())
        verify(stage)
    stage.wait_settled()
    assert verify(stage) == {"a.b": (9000, 9000, 0, 0, 0)}
