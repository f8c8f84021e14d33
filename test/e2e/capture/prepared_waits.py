"""PREPARE TRANSACTION locks ordering keys, and must not wait for ever for a transaction that is already prepared."""

import json
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, Callable, Iterator

import psycopg
import pytest

from harness.postgres import Postgres
from harness.waiting import is_blocked, wait_until

Start = Callable[..., "Future[Any]"]

RULE = {"lists": {"tags": {"table": "tags", "key": "order_id", "value": "tag"}}}
FIRST = "INSERT INTO tags VALUES (1, 1)"
SECOND = "INSERT INTO tags VALUES (2, 1)"
BOTH = f"{FIRST}; {SECOND}"
BULK = "INSERT INTO tags SELECT generate_series(10, 5000), 1"      # locks the entity type
PREPARE = "PREPARE TRANSACTION 'second'"
SEVERAL_ROUNDS = 0.7        # seconds; a round is twice the server's deadlock_timeout


@pytest.fixture
def pg(start_installed: Callable[..., Postgres]) -> Postgres:
    server = start_installed(outbox_relay__databases="none", deadlock_timeout="100ms")
    server.execute("""CREATE TABLE orders (id int PRIMARY KEY);
                      CREATE TABLE tags (order_id int, tag int);
                      CREATE INDEX ON tags (order_id);
                      INSERT INTO orders VALUES (1), (2)""")
    server.execute("SELECT outbox.track('orders', %s)", (json.dumps(RULE),))
    return server


@pytest.fixture
def start_waiting(pg: Postgres) -> Iterator[Start]:
    """Runs a transaction in a new session, and returns once its end is waiting for a lock or has failed."""
    def start(change: str, end: str) -> "Future[Any]":
        session = sessions.enter_context(pg.connect())
        session.execute(f"SET statement_timeout = '10s'; BEGIN; {change}")
        pid, ending = session.info.backend_pid, pool.submit(session.execute, end)
        wait_until(lambda: ending.done() or is_blocked(pg, pid), 10, "it waits", interval=0.01)
        return ending

    with ExitStack() as sessions, ThreadPoolExecutor() as pool:
        yield start


def prepare(pg: Postgres, change: str) -> None:
    with pg.connect() as session:
        session.execute(f"BEGIN; {change}; PREPARE TRANSACTION 'first'")


def tag_counts(pg: Postgres) -> list[int]:
    return pg.value("SELECT array_agg(json_array_length(payload #> '{data,tags}') ORDER BY id)"
                    " FROM outbox.event WHERE entity_id = '1'")


@pytest.mark.parametrize("held, wanted", [(FIRST, FIRST), (FIRST, BULK), (BULK, FIRST)], ids=["key", "all_keys", "one_of_all"])
def test_a_prepare_that_waits_for_a_prepared_transaction_fails_as_a_deadlock(
        pg: Postgres, start_waiting: Start, held: str, wanted: str) -> None:
    prepare(pg, held)
    with pytest.raises(psycopg.errors.DeadlockDetected, match="waited too long for a prepared transaction"):
        start_waiting(wanted, PREPARE).result()
    pg.execute("COMMIT PREPARED 'first'")
    prepare(pg, wanted)
    assert pg.value("SELECT array_agg(gid) FROM pg_prepared_xacts") == ["first"]


@pytest.mark.parametrize("between", [BOTH, BULK], ids=["holds_the_key", "is_ahead_in_the_queue"])
def test_a_prepare_also_fails_behind_a_commit_that_waits_for_a_prepared_transaction(
        pg: Postgres, start_waiting: Start, between: str) -> None:
    """Keys are locked in the order of their hashes, so the commit holds one of the two in only one of the rounds."""
    failures = 0
    for held, wanted in ((FIRST, SECOND), (SECOND, FIRST)):
        prepare(pg, held)
        commit = start_waiting(between, "COMMIT")
        error = start_waiting(wanted, PREPARE).exception()
        assert not commit.done()
        pg.execute("COMMIT PREPARED 'first'")
        if error is None:
            pg.execute("COMMIT PREPARED 'second'")
        commit.result()
        failures += isinstance(error, psycopg.errors.DeadlockDetected)
    assert failures == (1 if between == BOTH else 2)


@pytest.mark.parametrize("end", ["COMMIT", "PREPARE TRANSACTION 'first'"], ids=["commits", "is_prepared"])
def test_a_prepare_waits_for_as_long_as_the_holder_is_running(pg: Postgres, start_waiting: Start, end: str) -> None:
    with pg.connect() as holder:
        holder.execute(f"BEGIN; {FIRST}; SELECT outbox.flush()")
        waiting = start_waiting(FIRST, PREPARE)
        time.sleep(SEVERAL_ROUNDS)
        assert not waiting.done()
        holder.execute(end)
    if end == "COMMIT":
        waiting.result()
        assert pg.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid IS NULL") == 2
        pg.execute("COMMIT PREPARED 'second'")
        assert tag_counts(pg) == [1, 2]
    else:
        assert isinstance(waiting.exception(), psycopg.errors.DeadlockDetected)


def test_a_commit_keeps_waiting_also_in_a_session_that_has_prepared_before(pg: Postgres, start_waiting: Start) -> None:
    prepare(pg, FIRST)
    commit = start_waiting(f"{SECOND}; PREPARE TRANSACTION 'earlier'; BEGIN; {FIRST}", "COMMIT")
    time.sleep(SEVERAL_ROUNDS)
    assert not commit.done()
    pg.execute("COMMIT PREPARED 'first'")
    commit.result()
    assert tag_counts(pg) == [1, 2]


def test_a_waiting_prepare_obeys_lock_timeout_and_takes_part_in_deadlock_detection(pg: Postgres, start_waiting: Start) -> None:
    with pg.connect() as holder:
        holder.execute(f"SET deadlock_timeout = '1h'; BEGIN; {FIRST}; SELECT outbox.flush()")
        late = start_waiting(f"SET LOCAL lock_timeout = '500ms'; {FIRST}", PREPARE)
        assert isinstance(late.exception(), psycopg.errors.LockNotAvailable)
        victim = start_waiting(f"SELECT FROM orders FOR UPDATE; {FIRST}", PREPARE)
        holder.execute("SELECT FROM orders FOR UPDATE")
        with pytest.raises(psycopg.errors.DeadlockDetected, match="deadlock detected"):
            victim.result()
