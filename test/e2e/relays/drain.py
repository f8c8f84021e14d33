"""CALL outbox.drain_destination(): returns when everything committed before it is settled, and says what is not."""

import threading
import time

import psycopg
import pytest

from harness.waiting import wait_until

XMIN = "SELECT backend_xmin FROM pg_stat_activity WHERE pid = %s"


@pytest.fixture
def the_events(broker):
    yield broker.declare("the_events", binding="the.event")
    broker.delete(queues=["the_events"])


@pytest.mark.core
def test_it_returns_once_every_event_is_settled_though_others_keep_coming(stage, the_events):
    stop = threading.Event()

    def write():
        with stage.pg.connect() as session:
            while not stop.wait(0.01):      # a slow lane must keep up
                session.execute("SELECT outbox.emit('later.event', '{}') FROM generate_series(1, 10)")

    writer = threading.Thread(target=write)
    writer.start()
    drained = 0
    try:
        for isolation in ("read committed", "repeatable read", "serializable"):
            with stage.pg.connect() as session:
                session.execute(f"SET default_transaction_isolation = '{isolation}'")
                session.execute("SELECT outbox.emit('the.event', jsonb_build_object('n', i)) FROM generate_series(1, 500) AS i")
                session.execute("CALL outbox.drain_destination('relay', 'default', '30 seconds')")
            drained += 500
            assert stage.broker.depth(the_events) == drained, isolation
    finally:
        stop.set()
        writer.join()


@pytest.mark.server(connected=False)
@pytest.mark.deadline
def test_it_says_what_is_not_settled_when_time_is_up_and_holds_no_snapshot_meanwhile(stage):
    stage.pg.execute("SELECT outbox.emit(type, '{}') FROM unnest('{a.b,a.b,c.d}'::text[]) AS type")
    with stage.pg.connect() as session:
        pid = session.info.backend_pid
        seen = []
        watcher = threading.Thread(target=lambda: [seen.append(stage.pg.value(XMIN, (pid,))) or time.sleep(0.05) for _ in range(30)])
        watcher.start()
        began = time.monotonic()
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as late:
            session.execute("CALL outbox.drain_destination('relay', 'default', '2 seconds')")
        assert 2 <= time.monotonic() - began < 6
        watcher.join()
    assert late.value.diag.message_primary.endswith("pending events that were committed before the call: a.b (2), c.d (1)")
    assert seen.count(None) > len(seen) / 2, seen


@pytest.mark.server(connected=False)
def test_it_can_be_cancelled_and_cannot_run_where_it_would_hold_a_snapshot(stage):
    stage.write(1)
    with stage.pg.connect() as session:
        pid = session.info.backend_pid
        canceller = threading.Timer(1, lambda: stage.pg.execute("SELECT pg_cancel_backend(%s)", (pid,)))
        canceller.start()
        with pytest.raises(psycopg.errors.QueryCanceled):
            session.execute("CALL outbox.drain_destination('relay', 'default', '1 hour')")
        assert session.execute("SELECT 1").fetchone() == (1,)
        canceller.join()
    with stage.pg.connect(autocommit=False) as session, pytest.raises(psycopg.errors.ActiveSqlTransaction):
        session.execute("CALL outbox.drain_destination('relay', 'default')")
    with pytest.raises(psycopg.errors.UndefinedObject):
        stage.pg.execute("CALL outbox.drain_destination('relay', 'nobody')")


def test_parked_events_are_settled_and_so_is_an_empty_log(stage):
    stage.pg.execute("CALL outbox.drain_destination('relay', 'default', '0')")
    stage.broker.delete(queues=[stage.queue])
    stage.write(3)
    stage.pg.execute("CALL outbox.drain_destination('relay', 'default', '30 seconds')")
    assert stage.stats()["parked"] == 3
    assert wait_until(lambda: stage.stats()["backlog"] == 0, 5)
