"""What a pull does to its source: for an application's own table, and for the SQL edition's."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace

import psycopg
import pytest

from harness import handlers, sources, sql_edition
from harness.pgbouncer import pgbouncer
from harness.sources import PLANE, adopt, as_owner, import_tables, prepare, wait_pull
from harness.waiting import wait_blocked, wait_until


@pytest.fixture
def pg(brokerless):
    brokerless.execute(handlers.SCHEMA)
    handlers.create_relay(brokerless)
    return brokerless


@pytest.fixture
def source(make_server):
    return sources.open_source(make_server(shared_preload_libraries="", wal_writer_delay="10s", wal_level="logical"))


@pytest.fixture(params=["own table", "SQL edition"])
def kind(request, pg, source):
    """start(port) begins to pull, and `write` is a statement that makes an event."""
    def pull_own_table(port):
        import_tables(pg, source.port, pooler=port)
        adopt(pg)

    def pull_sql_edition(port):
        sql_edition.apply_config(pg, pulls={"app": sql_edition.pull_entry(port)})

    source.execute("CREATE TABLE changes (id serial PRIMARY KEY)")
    if request.param == "own table":
        as_owner(source, PLANE)
        return SimpleNamespace(start=pull_own_table, user="plane",
                               write="INSERT INTO outbox (event_type, payload) VALUES ('t', '1')")
    sql_edition.add_puller(sql_edition.install(source))
    return SimpleNamespace(start=pull_sql_edition, user="relay", write="SELECT outbox.emit('t', '1')")


def test_a_crash_of_the_source_takes_back_no_change_whose_event_was_pulled(pg, source, kind):
    source.execute("SELECT pg_create_logical_replication_slot('other', 'test_decoding')")
    kind.start(source.port)
    wait_pull(pg, "state = 'idle'")
    for count in range(1, 4):
        source.execute(f"SET LOCAL synchronous_commit = off; INSERT INTO changes DEFAULT VALUES; {kind.write}")
        handlers.wait_calls(pg, count)
    source.restart("immediate")
    assert source.value("SELECT count(*) FROM changes") == 3
    assert not source.execute("SELECT data FROM pg_logical_slot_get_changes('other', NULL, NULL) WHERE data ^@ 'message'")


def test_a_crash_of_the_source_behind_a_pooler_discards_the_rows_that_were_read(pg, source, kind):
    with pgbouncer(source, kind.user, pool_size=3, password=sources.PASSWORD, login_retry=1) as port:
        kind.start(port)
        wait_pull(pg, "state = 'idle'")
        with pg.connect(autocommit=False) as blocker:
            blocker.execute("LOCK outbox.event_0")      # the puller measures the log between its read and the flush
            source.execute(f"SET LOCAL synchronous_commit = off; INSERT INTO changes DEFAULT VALUES; {kind.write}")
            wait_blocked(pg, pg.pids("outbox_relay pull")[0])
            source.restart("immediate")
        source.execute(f"INSERT INTO changes DEFAULT VALUES; {kind.write.replace('1', '2')}")
        wait_until(lambda: "2" in sources.payloads(pg))
    assert len(sources.payloads(pg)) == source.value("SELECT count(*) FROM changes")


@contextmanager
def writing(source, statement):
    def write():
        with source.connect() as session:
            while not done.wait(0.005):
                session.execute(statement)

    done = threading.Event()
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
    writer.result()


def test_pg_repack_and_a_poolers_pause_do_not_wait_for_a_busy_pull(pg, source, kind, note):
    with pgbouncer(source, kind.user, pool_size=3, password=sources.PASSWORD) as port, ExitStack() as stack:
        kind.start(port)
        stack.enter_context(writing(source, kind.write))
        wait_pull(pg, "pulled > 20")
        began = time.monotonic()
        admin = psycopg.connect(f"host=127.0.0.1 port={port} dbname=pgbouncer user={kind.user} password={sources.PASSWORD}",
                                autocommit=True, cursor_factory=psycopg.ClientCursor)
        with closing(admin):
            admin.execute("PAUSE")
            paused = time.monotonic()
            admin.execute("RESUME")
        wait_pull(pg, f"pulled > {pg.value('SELECT pulled FROM outbox.pull_stats()') + 20}")
        wait_pull(pg, "errors = 0", 0)      # a PAUSE that waits for the pull ends only with a timeout of that
        if source.offers("pg_repack"):
            source.execute("CREATE EXTENSION pg_repack")
            repacking = time.monotonic()
            source.run_client("pg_repack", "--table=changes", timeout=30)
            note(f"PAUSE took {paused - began:.1f} s, and pg_repack {time.monotonic() - repacking:.1f} s")


def test_a_standby_does_not_take_the_lock_of_a_table_between_two_transactions(pg, source):
    lock = "SELECT pg_try_advisory_xact_lock(1868722040, 'outbox'::regclass::int)"
    prepare(pg, source)
    with source.connect(autocommit=False) as holder:
        holder.execute(lock)
        adopt(pg)
        wait_pull(pg, "state = 'waiting for lease'")
        holder.rollback()
        time.sleep(1.5)
        assert holder.execute(lock).fetchone() == (True,)
    wait_pull(pg, "state = 'idle'")
