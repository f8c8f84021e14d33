"""A disk that the log has filled: delivery and truncation recover without added space."""

import shutil
import subprocess
import threading
import time
from contextlib import contextmanager, suppress

import psycopg
import pytest

from harness import handlers, processes, sources
from harness.consumer import read_queue
from harness.pages import blocks, section
from harness.waiting import wait_until

EMIT = """SELECT outbox.emit('t', to_jsonb(repeat(md5(random()::text), 30)), 'thing', mod(i, 100)::text)
            FROM generate_series(1, %s) AS i"""

pytestmark = pytest.mark.server(connected=False, autovacuum="off")


@pytest.fixture
def pg(stage):
    """Its directory base/ is a file system of its own, with about 30 MB free."""
    pg, base = stage.pg, stage.pg.data / "base"
    pg.stop()
    copy = shutil.move(base, pg.directory / "base")
    base.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=56m,mode=0700", "tmpfs", base]).returncode != 0:
        pytest.skip("it takes the right to mount a file system")
    try:
        subprocess.run(["cp", "-a", f"{copy}/.", base], check=True)
        processes.own(base)
        yield pg.start()
    finally:
        pg.destroy()
        subprocess.run(["umount", base], check=True)


@contextmanager
def filled_by_an_application(pg):
    """Yields the committed events once the disk is full. The application keeps taking any space that becomes free."""
    full, done, committed = threading.Event(), threading.Event(), set()

    def write(session):
        while not done.is_set() and not (full.is_set() and shutil.disk_usage(pg.data / "base").free > 2**22):
            with suppress(psycopg.errors.DiskFull):
                committed.update(str(row[0]) for row in session.execute(EMIT, (1 if full.is_set() else 200,)))
                continue
            full.set()
            time.sleep(0.005)

    with pg.connect() as session:
        writer = threading.Thread(target=write, args=(session,))
        writer.start()
        try:
            assert full.wait(60)
            yield committed
        finally:
            done.set()
            writer.join()


def follow_the_runbook(pg):
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.problems() WHERE (severity, problem) = ('failing', 'disk full')"))
    ((_, sql),) = blocks(section("how-to/troubleshooting.md", "## disk full"))
    for statement in sql.splitlines():
        pg.execute(statement)
    wait_until(lambda: pg.value("SELECT status FROM outbox.health()") == "ok" and pg.value("SELECT outbox.log_size()") < 2**22, 60)


def test_after_a_broker_outage_everything_is_delivered_once_and_the_log_is_truncated(stage, pg, note):
    with filled_by_an_application(pg) as committed:
        keeper = pg.pids("outbox_relay keeper")
        stage.connect_broker()
        received = read_queue(stage.broker, stage.queue, set(committed), 120)
        assert "broker" not in pg.value("SELECT reasons::text FROM outbox.health()")
        follow_the_runbook(pg)
    received += read_queue(stage.broker, stage.queue, committed - {message.event_id for message in received}, 30)
    assert sorted(message.event_id for message in received) == sorted(committed)
    assert pg.pids("outbox_relay keeper") == keeper and stage.stats()["reconnects"] == 0
    wait_until(lambda: (pg.data / "base/pgsql_tmp_outbox_relay_reserve").stat().st_size == 2**23)
    note(f"{len(committed)} events, each delivered once")


def test_a_full_disk_uses_up_no_attempts_of_a_handler(pg):
    """This handler needs several times the reserve, so it must stall until space is added."""
    pg.execute(handlers.SCHEMA + "CREATE OR REPLACE FUNCTION app.on_event(event jsonb) RETURNS void LANGUAGE sql"
               " AS $$ INSERT INTO app.handled (event) VALUES (event) $$")
    handlers.create_relay(pg)
    pg.execute("SELECT outbox.pause_destination('relay', 'audit')")
    with filled_by_an_application(pg) as committed:
        pg.execute("SELECT outbox.resume_destination('relay', 'audit')")
        wait_until(lambda: pg.execute("SELECT 1 FROM outbox.stats() WHERE relay = 'audit' AND state = 'backing off'"
                                      " AND detail LIKE '%No space left on device%'"))
        assert (pg.data / "base/pgsql_tmp_outbox_relay_reserve").stat().st_size <= 2**22
    subprocess.run(["mount", "-o", "remount,size=160m", pg.data / "base"], check=True)
    wait_until(lambda: pg.value("SELECT count(*) FROM app.handled") == len(committed))
    assert pg.execute("SELECT refused, dead FROM outbox.stats() WHERE relay = 'audit'") == [(0, 0)]


@pytest.mark.long
def test_a_slice_whose_events_find_no_room_in_the_overflow_holds_up_no_other(pg):
    pg.set(outbox_relay__retention="60s")
    pg.execute("""SELECT outbox.create_webhook('a', 'https://example.com', '{"event_types": "kept"}'),
                         outbox.pause_destination('webhook', 'a')""")
    pg.execute("""SELECT outbox.emit('kept', (SELECT to_jsonb(string_agg(md5(n || ':' || i), '')) FROM generate_series(1, 50) AS i))
                    FROM generate_series(1, 6000) AS n""")
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.slice WHERE until IS NOT NULL"))
    pg.execute("SELECT outbox.emit('kept', '{}')")      # this one fits into the reserve
    with filled_by_an_application(pg):
        pg.set(outbox_relay__retention="1s")
        wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 6000, 60)
    subprocess.run(["mount", "-o", "remount,size=160m", pg.data / "base"], check=True)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 0)
    assert pg.value("SELECT count(*) FROM outbox.overflow") == 6001


def test_a_pull_leaves_its_rows_at_the_source_while_the_disk_is_almost_full(pg, make_server):
    source = sources.open_source(make_server(shared_preload_libraries=""))
    sources.prepare(pg, source)
    sources.insert(source, 10)
    sources.adopt(pg)
    sources.wait_pull(pg, "(state, pulled) = ('holding', 0) AND detail ~ 'disk'")
    subprocess.run(["mount", "-o", "remount,size=256m", pg.data / "base"], check=True)
    sources.wait_drained(source)
