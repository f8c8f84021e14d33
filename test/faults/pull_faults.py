"""A pull loses nothing and keeps each key's order while its source, its own server or the connection fails."""

import random
import threading
import time
from contextlib import closing, contextmanager, suppress

import psycopg
import pytest

from harness import handlers, sources
from harness.sources import PLANE, Wire, adopt, as_owner, import_tables, insert, wait_drained, wait_pull
from harness.waiting import wait_until

KEYS = 20
# As in an application, the lock on the entity's row orders its events. The pause makes a lower id commit later.
CHANGE = """
    WITH changed AS (UPDATE things SET n = n + 1 WHERE key = %s RETURNING *),
         event AS (INSERT INTO outbox (event_type, entity_type, entity_id, payload)
                   SELECT 't', 'thing', md5(key::text)::uuid, jsonb_build_object('n', n) FROM changed RETURNING 1)
    SELECT pg_sleep(%s) FROM event"""


@pytest.fixture
def source(make_server):
    """It has a backlog, part of which a poller has claimed and never finished."""
    server = sources.open_source(make_server(shared_preload_libraries=""))
    as_owner(server, PLANE + f"; CREATE TABLE things AS SELECT key, 50 AS n FROM generate_series(1, {KEYS}) AS key")
    insert(server, KEYS, 50)
    server.execute("UPDATE outbox SET claimed_at = now() - interval '1 day' WHERE id <= 250")
    return server


@pytest.fixture
def wire(source):
    with closing(Wire(source.port)) as made:
        yield made


def make_puller(make_server, port):
    pg = make_server(installed=True).start().install()
    pg.execute("SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    handlers.create_relay(pg)
    import_tables(pg, port)
    adopt(pg)
    return pg


@contextmanager
def writing(source):
    done = threading.Event()

    def write(chance):
        while not done.wait(0.05):
            with suppress(psycopg.OperationalError), source.connect() as session:
                while not done.wait(0.002):
                    session.execute(CHANGE, (chance.randint(1, KEYS), 0.3 if chance.random() < 0.02 else 0.0))

    writers = [threading.Thread(target=write, args=(random.Random(seed),)) for seed in range(4)]
    for writer in writers:
        writer.start()
    try:
        yield
    finally:
        done.set()
        for writer in writers:
            writer.join()


def await_progress(source, rows=100):
    count = "SELECT count(processed_at) FROM outbox"
    before = source.value(count)
    wait_until(lambda: source.value(count) >= before + rows, 60, "rows are pulled")


def event_ids(pg, table="outbox.event"):
    return [row[0] for row in pg.execute(f"SELECT event_id FROM {table} WHERE event_type IS NOT NULL ORDER BY id")]


@pytest.mark.parametrize("rounds", [1, pytest.param(8, marks=pytest.mark.long)])
def test_a_handler_takes_effect_once_and_in_order_through_every_fault(make_server, source, wire, note, rounds):
    pg = make_puller(make_server, wire.port)

    def crash_before_the_mark():
        """The rows are in the log, and their mark waits for a lock."""
        with source.connect(autocommit=False) as blocker:
            blocker.execute("SELECT pg_advisory_xact_lock(7)")
            wait_until(lambda: source.value("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'"))
            pg.crash()
            source.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'plane'")
        pg.start()
        wait_pull(pg, "duplicates > 0")

    def late_commit():
        with source.connect(autocommit=False) as late:
            late.execute(CHANGE, (0, 0.0))
            newest = source.value("SELECT last_value FROM outbox_id_seq")
            wait_until(lambda: source.value("SELECT max(id) FROM outbox WHERE processed_at IS NOT NULL") > newest)

    source.execute("INSERT INTO things VALUES (0, 0)")
    as_owner(source, """CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql
                            AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NULL; END';
                        CREATE TRIGGER gate BEFORE UPDATE ON outbox EXECUTE FUNCTION gate()""")
    faults = rounds * [crash_before_the_mark, late_commit, wire.cut, lambda: (source.crash(), source.start()), source.restart,
                       lambda: pg.kill(pg.pids("outbox_relay pull")[0]), pg.restart,
                       lambda: source.execute("INSERT INTO outbox (event_type) VALUES (NULL)")]
    with writing(source):
        for fault in faults:
            await_progress(source)
            fault()
    wait_drained(source)
    count = source.value("SELECT sum(n) FROM things")
    handlers.assert_exact(pg, count)
    assert sorted(event_ids(pg)) == sorted(event_ids(source, "outbox"))
    assert pg.value("SELECT count(*) FROM outbox.pull_dead") == rounds
    late = sum(row != sorted_row for row, sorted_row in zip(event_ids(pg), event_ids(source, "outbox")))
    assert late > 0
    note(f"{len(faults)} faults: {count} events, {handlers.calls(pg)} handler calls, {handlers.out_of_order(pg)} out of order;"
         f" {late} displaced by late commits, {rounds} invalid")


@pytest.mark.parametrize("takeovers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_of_two_pullers_one_works_at_a_time(make_server, source, note, takeovers):
    pullers = [make_puller(make_server, source.port) for _ in range(2)]

    def state(pg):
        return pg.value("SELECT state FROM outbox.pull_stats()")

    with writing(source):
        for _ in range(takeovers):
            await_progress(source)
            (waiting,) = wait_until(lambda: [pg for pg in pullers if state(pg) == "waiting for lease"])
            assert waiting.execute("SELECT * FROM outbox.problems()") == []
            (working,) = (pg for pg in pullers if pg is not waiting)
            working.crash()
            await_progress(source)
            working.start()
    wait_drained(source)
    logs, rows = [event_ids(pg) for pg in pullers], event_ids(source, "outbox")
    assert set(logs[0]) | set(logs[1]) == set(rows)
    for pg, log in zip(pullers, logs):
        assert len(set(log)) == len(log) > 0
        assert pg.value("SELECT bool_and(rises) FROM (SELECT (payload ->> 'n')::int > lag((payload ->> 'n')::int)"
                        " OVER (PARTITION BY entity_id ORDER BY id) FROM outbox.event) AS e (rises)")
    note(f"{takeovers} takeovers: {len(rows)} events, 0 lost, {len(logs[0])} and {len(logs[1])} in the two logs, each in order")


def test_no_row_is_marked_before_the_synchronous_standby_has_its_event(make_server, source):
    pg = make_puller(make_server, source.port)
    wait_drained(source)
    pg.set(synchronous_standby_names="absent")
    wait_until(lambda: pg.value("SHOW synchronous_standby_names"))
    pg.restart()
    insert(source, 1)
    wait_pull(pg, "state = 'holding'")
    assert source.value("SELECT count(*) FROM outbox WHERE processed_at IS NULL") == 1
    pg.set(synchronous_standby_names=None)
    wait_drained(source)


@pytest.mark.deadline
@pytest.mark.parametrize("hangs", ["in a query", "while connecting"])
def test_a_hanging_source_delays_neither_other_events_nor_shutdown(make_server, source, wire, note, hangs):
    pg = make_puller(make_server, wire.port)
    handlers.wait_calls(pg, KEYS * 50)
    wire.frozen = True
    if hangs == "while connecting":
        wire.cut()
    wait_pull(pg, "lag > '1.5 s'")
    pg.execute("SELECT outbox.emit('local', '{}')")
    handlers.wait_calls(pg, KEYS * 50 + 1, timeout=2)
    assert pg.execute("SELECT problem, severity FROM outbox.problems('1 s')") == [("pull stalled", "failing")]
    began = time.monotonic()
    pg.stop(timeout=2)
    note(f"stopped in {time.monotonic() - began:.2f} s")
