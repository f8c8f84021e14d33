"""What outbox.receive() does about slow reads, locked lanes and a synchronous standby that is behind."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from harness import handlers, processes
from harness.clients import client, create_relay, wait_lanes
from harness.waiting import wait_blocked, wait_until

STANDBY = "waiting for a synchronous standby (synchronous_standby_names)"


@pytest.fixture
def pg(brokerless):
    return brokerless


@pytest.fixture
def one(pg):
    pg.execute(handlers.SCHEMA)
    with client(pg) as connected:
        yield connected


def frozen_keeper(pg):
    """The keeper holds a lane while it looks at it. If a test's lock blocked it then, the client would never get the lane."""
    (keeper,) = wait_until(lambda: pg.pids("outbox_relay keeper"))
    return pg.frozen(keeper)


def receive_slowly(pg, one, lock, then=lambda operator: None):
    """A call without a wait, which the statement `lock` blocks for longer than its patience."""
    with frozen_keeper(pg), ThreadPoolExecutor(1) as pool, closing(pg.connect()) as operator:
        operator.execute(f"BEGIN; {lock}")
        batch = pool.submit(one.receive, wait="0")
        wait_blocked(pg, one.pid)
        time.sleep(1.1)
        then(operator)
        operator.execute("COMMIT")
        return batch.result(30)


def test_a_slow_call_still_waits_for_a_lane_in_use(pg, one):
    create_relay(pg)
    handlers.emit(pg, 1)
    assert receive_slowly(pg, one, "SELECT outbox.retry_now('relay', 'c'); SAVEPOINT s; LOCK outbox.relay",
                          lambda operator: operator.execute("ROLLBACK TO s; SELECT pg_sleep(0.1)")) == [("1", 1)]


def test_a_slow_read_of_an_empty_lane_does_not_hide_the_other_lanes(pg, one):
    create_relay(pg, lanes=2)
    handlers.emit(pg, 1)
    one.take(1)     # so the next turn is that of the other lane
    handlers.emit(pg, 1, first=2)
    assert receive_slowly(pg, one, "LOCK outbox.progress") == [("1", 2)]


def test_an_empty_lane_that_commits_keep_waking_does_not_starve_the_other_lanes(pg, one):
    create_relay(pg, lanes=2)
    handlers.emit(pg, 1)
    one.take(1)     # so the next turn is that of the other lane
    handlers.emit(pg, 1, first=2)
    with frozen_keeper(pg), ThreadPoolExecutor(2) as pool, closing(pg.connect()) as holder, closing(pg.connect()) as waiter:
        holder.execute("BEGIN; LOCK outbox.progress")
        batch = pool.submit(one.receive, max_events=1)
        for n in (3, 4):    # the lock lets one read pass in each round, and a commit wakes both lanes during that read
            wait_blocked(pg, one.pid)
            locked = pool.submit(waiter.execute, "BEGIN; LOCK outbox.progress")
            wait_blocked(pg, waiter.info.backend_pid)
            handlers.emit(pg, 1, first=n)
            holder.execute("COMMIT")
            locked.result(30)
            holder, waiter = waiter, holder
        assert batch.result(10) == [("1", 2)]


def test_a_slow_call_still_waits_for_the_standby(pg, one, make_server):
    create_relay(pg)
    standby = make_server()
    standby.base_backup(pg)
    standby.start_standby(pg)
    pg.set(synchronous_standby_names="*", synchronous_commit="local")
    wait_until(lambda: pg.execute("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"))

    def let_the_standby_go_on_late(operator):
        operator.execute("COMMIT; SELECT pg_sleep(0.2); BEGIN")
        frozen.close()

    with ExitStack() as frozen:
        frozen.enter_context(processes.frozen(standby.value("SELECT pid FROM pg_stat_wal_receiver")))
        handlers.emit(pg, 1)
        assert receive_slowly(pg, one, "LOCK outbox.progress", let_the_standby_go_on_late) == [("1", 1)]


def test_a_missing_standby_is_named_until_the_setting_is_cleared(pg, one):
    def shown():
        return pg.execute("SELECT state, detail FROM outbox.stats()")

    create_relay(pg)
    pg.set(synchronous_standby_names="absent", synchronous_commit="local")
    wait_until(lambda: one.session.execute("SHOW synchronous_standby_names").fetchone()[0])
    event_id = pg.value("""SELECT outbox.emit('t', '{"n": 1}', 'thing', '1')""")
    assert one.finds_nothing()
    assert shown() == [("holding", STANDBY)]
    assert STANDBY in pg.value("SELECT detail FROM outbox.trace_event(%s)", (str(event_id),))

    batch = one.start_waiting(pg)
    assert shown() == [("holding", STANDBY)]
    assert pg.execute("SELECT problem FROM outbox.problems('1 hour')") == [("held",)]
    pg.set(synchronous_standby_names=None)
    assert batch.result(20) == []
    assert one.receive() == [("1", 1)]
    assert shown() == [("relaying", f"the client in process {one.pid} has a batch")]


def test_a_lane_that_an_operator_keeps_locked_says_so(pg, one):
    create_relay(pg)
    handlers.emit(pg, 1)
    with pg.connect() as operator, operator.transaction():
        operator.execute("SELECT outbox.retry_now('relay', 'c')")
        assert one.finds_nothing()
        assert "has locked the lane" in pg.value("SELECT detail FROM outbox.problems('0') WHERE problem = 'behind'")
    assert one.take(1) == [("1", 1)]
    wait_lanes(pg, "state = 'idle' AND detail IS NULL")
