"""What a running pull does when its source changes, its log fills, or it is stopped."""

import re
import threading

import pytest

from harness import handlers, sources
from harness.pages import blocks, section
from harness.sources import PLANE, adopt, as_owner, insert, payloads, pending, prepare, problems, wait_drained, wait_pull
from harness.waiting import wait_blocked, wait_until


@pytest.fixture
def source(make_server):
    return sources.open_source(make_server(shared_preload_libraries=""))


@pytest.fixture
def pg(brokerless):
    return brokerless


def wait_problem(pg, problem, cause):
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.problems() WHERE problem = %s AND detail ~ %s", (problem, cause)), 30,
               f"health says {problem}: {cause}")


def test_row_security_that_hides_rows_is_reported(pg, source):
    prepare(pg, source)
    adopt(pg)
    wait_pull(pg, "state = 'idle'")
    source.execute("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    insert(source, 1)
    wait_problem(pg, "pull stalled", "row security hides all rows")
    source.execute("CREATE POLICY own ON outbox USING (initiator_id IS NOT NULL)")
    wait_problem(pg, "pull incomplete", "row security can hide")
    source.execute("CREATE POLICY puller ON outbox TO plane USING (true)")
    wait_drained(source)
    wait_until(lambda: problems(pg) == {})


def test_a_new_status_is_reported_but_an_old_row_that_has_failed_is_not(pg, source):
    prepare(pg, source, "CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', payload json, status text)")
    source.execute("INSERT INTO outbox (status) VALUES ('failed'), ('new')")
    adopt(pg, pending_status="new", processed_status="sent")
    wait_pull(pg, "(state, pulled) = ('idle', 1)")
    assert problems(pg) == {}
    source.execute("INSERT INTO outbox (status) VALUES ('queued')")
    wait_problem(pg, "pull incomplete", "neither pending nor processed")
    adopt(pg, pending_status=["new", "queued"], processed_status="sent")
    wait_pull(pg, "pulled = 2")
    wait_until(lambda: problems(pg) == {})


@pytest.mark.parametrize("change, cause", [("CREATE TABLE child () INHERITS (outbox)", "inheritance children"),
                                           ("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey", "no primary key")])
def test_a_table_that_adopt_would_refuse_stalls_the_pull(pg, source, change, cause):
    prepare(pg, source)
    adopt(pg)
    wait_pull(pg, "state = 'idle'")
    source.execute(change)
    wait_problem(pg, "pull stalled", cause)


def test_the_lease_follows_a_table_that_is_replaced(pg, source):
    prepare(pg, source)
    adopt(pg)
    wait_pull(pg, "state = 'idle'")
    as_owner(source, "DROP TABLE outbox;" + PLANE)
    wait_until(lambda: source.execute("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 'outbox'::regclass"))


@pytest.mark.parametrize("keep_rows", [True, False])
def test_a_rewrite_between_the_read_and_the_mark_makes_no_second_event(pg, source, keep_rows):
    """ALTER TABLE gives each row a new xmin, as pg_repack and REPACK (CONCURRENTLY) do. The row that changes is a new event."""
    prepare(pg, source, "CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', payload json, sent boolean, n int)")
    adopt(pg, keep_rows=keep_rows, columns={} if keep_rows else {"processed": None})
    pg.execute("SELECT outbox.pause_destination('pull', 'remote.outbox')")
    wait_pull(pg, "state = 'paused' AND pid IS NULL")
    source.execute("INSERT INTO outbox (payload) VALUES ('1'), ('1'), ('3')")
    with source.connect(autocommit=False) as migration:
        migration.execute("LOCK outbox IN SHARE MODE")
        pg.execute("SELECT outbox.resume_destination('pull', 'remote.outbox')")
        wait_blocked(source)
        migration.execute("ALTER TABLE outbox ALTER n TYPE bigint; UPDATE outbox SET payload = '7' WHERE id = 3")
    wait_until(lambda: not source.execute("SELECT 1 FROM outbox WHERE sent IS NOT TRUE"))
    assert payloads(pg) == list("1137")


def test_a_row_that_cannot_be_converted_is_a_dead_letter_with_its_bytes(pg, source):
    source.execute("CREATE DATABASE western ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0 OWNER plane")
    table = "CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', payload text)"
    source.execute(f"SET ROLE plane; {table}; INSERT INTO outbox (payload)"
                   r" VALUES (E'a\x81'), ('2'), (E'b\x81'), (E'c\x81'), (E'\xe9'); RESET ROLE", dbname="western")
    prepare(pg, source, table)
    pg.execute("ALTER SERVER source OPTIONS (SET dbname 'western')")
    adopt(pg, keep_rows=False)
    wait_pull(pg, "(state, pulled, dead, errors) = ('idle', 2, 3, 0)")
    assert payloads(pg) == ["2", '"é"']
    assert pg.execute("SELECT fields #>> '{key,0}', fields ->> 'event_type', fields ->> 'payload' FROM outbox.pull_dead"
                      " WHERE error ~ 'payload.*no equivalent' ORDER BY 1") == [
        ("1", "t", r"\x6181"), ("3", "t", r"\x6281"), ("4", "t", r"\x6381")]


def test_a_row_with_a_damaged_value_is_a_dead_letter(pg, source):
    prepare(pg, source)
    source.execute("INSERT INTO outbox (event_type, payload) SELECT 't', jsonb_agg(md5(i::text)) FROM generate_series(1, 1000) i")
    toast = source.value("SELECT reltoastrelid::regclass::text FROM pg_class WHERE relname = 'outbox'")
    source.execute(f"UPDATE pg_class SET relkind = 'r' WHERE oid = '{toast}'::regclass")
    source.execute(f"DELETE FROM {toast}; UPDATE pg_class SET relkind = 't' WHERE oid = '{toast}'::regclass")
    source.provoked.append("chunk number")
    pg.provoked.append("chunk number")
    insert(source, 1)
    adopt(pg)
    wait_drained(source)
    assert len(payloads(pg)) == 1
    assert pg.execute("SELECT fields #>> '{key,0}', error ~ 'payload.*chunk number' FROM outbox.pull_dead") == [("1", True)]


def test_no_row_is_pulled_after_untrack_has_returned(pg, source):
    def write():
        with source.connect() as session:
            while not done.wait(0.001):
                session.execute(sources.INSERT, {"keys": 1, "per_key": 1, "first": 1})

    prepare(pg, source)
    done = threading.Event()
    writer = threading.Thread(target=write)
    writer.start()
    try:
        for _ in range(5):
            before = len(payloads(pg))
            adopt(pg)
            wait_until(lambda: len(payloads(pg)) > before)
            worker, = pg.pids("outbox_relay pull")
            # The worker has read its rows, and is slow to learn that it should stop.
            with source.connect(autocommit=False) as blocker:
                blocker.execute("LOCK outbox")
                wait_until(lambda: source.execute("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
                                                  " AND usename = 'plane'"), what="the worker waits, not only the writer")
                with pg.frozen(worker):
                    blocker.commit()
                    pg.execute("SELECT outbox.untrack('remote.outbox')")
                    final = len(payloads(pg))
            wait_until(lambda: not pg.pids("outbox_relay pull"))
            assert len(payloads(pg)) == final
    finally:
        done.set()
        writer.join()


@pytest.mark.parametrize("heading", ["## Uninstall", "### Move to a new cluster"])
def test_after_the_guides_steps_each_row_is_delivered_or_still_at_the_source(pg, source, note, heading):
    prepare(pg, source)
    pg.execute(handlers.SCHEMA + "SELECT outbox.create_relay('default', '{\"handler\": \"app.on_event\", \"role\": \"app\"}')")
    insert(source, 100, 100)
    adopt(pg)
    wait_until(lambda: pending(source) < 10_000, interval=0.001)
    steps = re.sub("^   ", "", section("how-to/operations.md", heading), flags=re.MULTILINE)
    script = pg.directory / "steps.sql"
    script.write_text("".join(sql for _, sql in blocks(steps)), encoding="utf-8")
    output = pg.psql("-Atf", script)
    wait_until(lambda: not pg.pids("outbox_relay pull"))
    in_dump = "SELECT (SELECT count(*) FROM app.handled) + count(*) FROM outbox.events_to_carry()"
    delivered, left = pg.value(in_dump) if "Move" in heading else handlers.calls(pg), pending(source)
    note(f"{delivered} delivered or in the dump, {left} at the source")
    assert delivered + left == 10_000
    if "Move" in heading:
        pg.execute(re.search("SELECT outbox.adopt.*;", output).group())
        wait_drained(source)


def test_a_pull_waits_before_a_relay_would_lose_events(pg, source):
    prepare(pg, source)
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg, max_retained=3)
    pg.execute("SELECT outbox.pause_destination('relay', name) FROM outbox.relay")
    insert(source, 100, 150)
    adopt(pg)
    wait_problem(pg, "pull stalled", "max_retained")
    assert pending(source) > 0 and pg.value("SELECT outbox.log_size()") < 3 * 2 ** 20
    pg.execute("SELECT outbox.resume_destination('relay', name) FROM outbox.relay")
    handlers.assert_exact(pg, 15_000)
