"""outbox.backfill(), as the consumers of a queue, a handler and a webhook see it."""

import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psycopg
import pytest

from harness import handlers, jobs, seeds, tracker
from harness.consumer import messages
from harness.receiver import create_webhook, wait_webhook


@pytest.fixture
def pg(brokerless):
    brokerless.execute(handlers.SCHEMA + "GRANT EXECUTE ON FUNCTION outbox.backfill, outbox.track TO app")
    handlers.create_relay(brokerless)
    return brokerless


def fill(pg, rows):
    pg.execute(f"""CREATE TABLE things (id int PRIMARY KEY, n int NOT NULL DEFAULT 0);
                   INSERT INTO things SELECT generate_series(1, {rows});
                   SELECT outbox.track('things')""")


def handled(pg):
    pg.execute("CALL outbox.drain_destination('relay', 'audit')")
    return [data for data, in pg.execute("SELECT event #> '{payload, data}' FROM app.handled ORDER BY place")]


@contextmanager
def writers(pg, write, count=2):
    """Any error, such as a deadlock, fails the test."""
    stop = threading.Event()

    def run(number):
        chance = random.Random(seeds.chosen() + number)
        with pg.connect() as session:
            while not stop.wait(0.002):
                with session.transaction():
                    write(session, chance, number)

    with ThreadPoolExecutor(count) as pool:
        running = [pool.submit(run, number) for number in range(count)]
        try:
            yield
        finally:
            stop.set()
        for writer in running:
            writer.result()


@pytest.mark.parametrize("rows", [40_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_a_copy_ends_equal_to_the_table_despite_writes_and_a_crash(stage, note, rows):
    pg = stage.pg
    fill(pg, rows)
    pg.execute("""SELECT outbox.alter_relay('default', '{"body": "batch", "routing_key": "all", "lanes": 2}')""")
    job = jobs.backfill(pg, "things", max_rate=rows // 4)

    def write(session, chance, number):
        """Around the job's position, and in the opposite order. Each writer has its own rows."""
        done, = session.execute("SELECT done FROM outbox.jobs").fetchone()
        for row in sorted((2 * (done // 2 + chance.randint(-100, 600)) + number for _ in range(3)), reverse=True):
            verb = "DELETE FROM things" if chance.random() < 0.1 else "UPDATE things SET n = n + 1"
            session.execute(f"{verb} WHERE id = {row}")

    with writers(pg, write):
        jobs.wait(pg, job, f"done > {rows // 2}", 600)
    assert jobs.show(pg, job, "state = 'running' AND rate > 0")
    pg.crash()
    pg.start()
    with writers(pg, write):
        jobs.wait(pg, job, timeout=600)
    pg.execute("CALL outbox.drain_destination('relay', 'default')")

    copy, seen, deleted, stale = {}, set(), set(), 0
    total = pg.value("SELECT count(*) FROM outbox.event")
    with messages(stage.broker, stage.queue) as reader:
        while len(seen) < total:
            for event in json.loads(next(reader).body):
                if event["event_id"] in seen:
                    continue
                seen.add(event["event_id"])
                row, n = event["payload"]["data"].values()
                stale += row in deleted or n < copy.get(row, 0)
                copy[row] = n
                if event["event_type"] == "things.deleted":
                    deleted.add(row)
                    del copy[row]
    different = len(set(copy.items()) ^ set(pg.execute("TABLE things")))
    note(f"{rows} rows, {total - jobs.show(pg, job, 'emitted')} live events: {different} rows differ, {stale} stale states")
    assert (different, stale) == (0, 0) and deleted
    assert pg.value("SELECT count(*) - count(DISTINCT entity_id) FROM outbox.event WHERE event_type = 'things.snapshot'") == 0


@pytest.mark.core
def test_the_rule_and_the_filter_apply_and_no_other_receiver_gets_the_rows(pg, receiver):
    create_webhook(pg, receiver, "other")
    job = pg.psql("-At", "-c", """
        SET ROLE app;
        CREATE TABLE t (gone int, "Tenant" char(3), id int, email text, deleted_at date, PRIMARY KEY ("Tenant", id))
            PARTITION BY HASH (id);
        ALTER TABLE t DROP gone;
        CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1);
        INSERT INTO t SELECT 'a''' || i % 2, i, 'secret', CASE i WHEN 1 THEN now() END FROM generate_series(1, 200) AS i;
        SELECT FROM outbox.track('t', '{"mask": {"email": "redact"}, "condition": "id <> 2", "enrich": {"by": "session_user"}}');
        SELECT outbox.backfill('t', '{"relay": "audit", "where": "t.id = 200 OR id <= (SELECT count(*) / 2 FROM t) -- half"}')""")
    job = int(job.split()[-1])
    jobs.wait(pg, job, "(state, done, total, emitted) = ('done', 200, 200, 99)")
    assert sorted((row["id"], row["email"], row["by"]) for row in handled(pg)) == [
        (i, "[redacted]", "app") for i in (*range(3, 101), 200)]
    pg.execute("SELECT outbox.ping_webhook('other')")
    wait_webhook(pg, "other", "(delivered, backlog) = (1, 0)")


@pytest.mark.core
def test_a_job_waits_for_a_locked_row_without_holding_others(pg):
    fill(pg, 100)
    with pg.connect(autocommit=False) as application:
        application.execute("UPDATE things SET n = 1 WHERE id = 50")
        job = jobs.backfill(pg, "things", relay="audit")
        jobs.wait(pg, job, "(done, detail) = (49, 'waiting for a lock')")
        application.execute("SELECT FROM things FOR UPDATE NOWAIT")
        application.execute("UPDATE things SET id = 1000 WHERE id = 50; ALTER TABLE things ADD extra int")
    jobs.wait(pg, job)
    assert sorted(row["id"] for row in handled(pg)) == sorted([*range(1, 101), 50, 1000])     # the new key deletes 50


@pytest.mark.parametrize("queries", [False, True], ids=["lists", "queries"])
def test_a_snapshot_waits_for_the_key_of_a_rule_that_reads_tables(make_server, queries):
    pg = tracker.install(make_server(installed=True).start(), queries)
    pg.execute(handlers.SCHEMA + "INSERT INTO issues (name) SELECT i FROM generate_series(1, 600) AS i")
    handlers.create_relay(pg)
    with pg.connect(autocommit=False) as application:
        application.execute("INSERT INTO issue_assignees (issue_id, assignee_id) SELECT id, id FROM issues WHERE name = '7';"
                            " SELECT outbox.flush()")
        job = jobs.backfill(pg, "issues", relay="audit")
        jobs.wait(pg, job, "detail = 'waiting for a lock'")
    jobs.wait(pg, job, "emitted = 600")
    assert pg.value(tracker.STALE_ISSUES) == 0


def test_a_job_stays_close_to_a_stalled_relay_and_can_be_cancelled(pg):
    fill(pg, 5000)
    pg.execute("SELECT outbox.pause_destination('relay', 'audit')")
    cancelled, job = (jobs.backfill(pg, "things", relay="audit") for _ in range(2))
    jobs.wait(pg, job, "detail ~ 'catch up' AND done < 400 AND time_left > '0'")
    assert pg.execute(f"SELECT outbox.cancel_job({cancelled}), outbox.cancel_job({cancelled})") == [(True, False)]
    written = jobs.show(pg, cancelled, "emitted")
    pg.execute("SELECT outbox.resume_destination('relay', 'audit')")
    jobs.wait(pg, job)
    assert len(handled(pg)) == 5000 + written


@pytest.mark.server(bound=False)
def test_cancelling_releases_live_events_behind_unroutable_snapshots(stage):
    pg = stage.pg
    stage.broker.declare(stage.queue, binding="*.updated")
    fill(pg, 5000)
    job = jobs.backfill(pg, "things")
    jobs.wait(pg, job, "detail ~ 'parked' AND done < 200")
    pg.execute("UPDATE things SET n = 1 WHERE id = 1; SELECT outbox.cancel_job(job_id) FROM outbox.jobs")
    with messages(stage.broker, stage.queue) as reader:
        assert next(reader).key == ("things", "1")


def test_a_small_webhook_backlog_does_not_overflow_and_the_rate_holds(pg, receiver):
    fill(pg, 300)
    create_webhook(pg, receiver, "a", max_backlog=100)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    job = jobs.backfill(pg, "things", webhook="a")
    jobs.wait(pg, job, "detail ~ 'catch up' AND done < 50")
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    wait_webhook(pg, "a", "(delivered, dropped) = (300, 0)")
    assert handled(pg) == []
    jobs.wait(pg, jobs.backfill(pg, "things", relay="audit", max_rate=150), "state = 'done' AND rate < 170")


def test_mistakes_are_refused_immediately_and_a_failure_stops_only_its_job(pg):
    fill(pg, 100)
    for options, message in [({"relay": "nope"}, "does not exist"), ({"rate": 1}, "unknown option"), ({"where": None}, "null"),
                             ({"where": "nope"}, 'column "nope"'), ({"where": "true) OR (true"}, "syntax"),
                             ({"where": "true; SELECT 1"}, "syntax"), ({"webhook": "a"}, "exactly one")]:
        with pytest.raises(psycopg.Error, match=message):
            jobs.backfill(pg, "things", **{"relay": "audit"} | options)
    pg.execute("GRANT ALL ON things TO app")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        pg.execute("SET LOCAL ROLE app; SELECT outbox.backfill('things')")
    failing, good = (jobs.backfill(pg, "things", relay="audit", where=where) for where in ("1 / (n + id - 50) < 9", "true"))
    jobs.wait(pg, failing, "(state, detail) = ('failed', 'division by zero')")
    jobs.wait(pg, good)
    pg.execute("""SELECT outbox.alter_relay('audit', '{"event_types": "things.created"}')""")
    with pytest.raises(psycopg.Error, match="excludes the snapshot"):
        jobs.backfill(pg, "things", relay="audit")


def test_reconcile_ignores_snapshots_and_reads_the_log_once(pg):
    pg.execute("CREATE TABLE t AS SELECT generate_series(1, 1000) AS id, now() AS updated_at;"
               " ALTER TABLE t ADD PRIMARY KEY (id); SELECT outbox.track('t')")
    jobs.wait(pg, jobs.backfill(pg, "t", relay="audit"))
    with writers(pg, lambda session, *_: session.execute("SELECT txid_current()"), 1), pg.connect(autocommit=False) as session:
        assert session.execute("SELECT FROM outbox.reconcile('t', '2000-01-01')").rowcount == 1000
        read, = session.execute("SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_all_tables WHERE relname = 'event_0'")
        assert read[0] < 3000
