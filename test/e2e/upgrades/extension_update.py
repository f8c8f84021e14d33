"""ALTER EXTENSION UPDATE while the extension works, and a library that meets a catalog of another version."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import build, jobs, releases, workload
from harness.receiver import create_webhook
from harness.waiting import wait_until
from harness.workload import Writers

# What update scripts do: columns for the log and what is copied from it, a column for a relay, a function replaced.
SCRIPT = r"""
\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit
ALTER TABLE outbox.event ADD COLUMN region text;
ALTER TABLE outbox.parked ADD COLUMN region text;
ALTER TABLE outbox.relay ADD COLUMN note text NOT NULL DEFAULT '';
CREATE OR REPLACE FUNCTION outbox.capture() RETURNS trigger LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_capture' COST 2;
"""


@pytest.fixture
def next_version(pg_config):
    """The name of a version that the server has an update script to: nobody else's CREATE EXTENSION sees it."""
    script = Path(build.ask(pg_config, "sharedir"), "extension", f"outbox_relay--{releases.CURRENT}--next.sql")
    script.write_text(SCRIPT, encoding="ascii")
    yield "next"
    script.unlink()


def update(stage, version):
    stage.pg.execute(f"ALTER EXTENSION outbox_relay UPDATE TO '{version}'")
    assert stage.pg.value("SELECT extversion FROM pg_extension WHERE extname = 'outbox_relay'") == version


@pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")
def test_an_update_beside_writers_and_the_relay_loses_and_repeats_nothing_and_old_sessions_go_on(stage, next_version):
    with stage.pg.connect() as old_session:
        workload.prepare(old_session)
        # The writers deadlock on their rows, so this session has its own.
        old_session.execute("INSERT INTO document (id, title) VALUES (0, 'of the old session')")
        writers = Writers(stage.pg, count=8, duration=60)
        stage.wait_confirmed(workload.ROWS + 500)
        lane = stage.lane_pid()
        update(stage, next_version)
        confirmed = stage.stats()["confirmed"]
        old_session.execute("UPDATE document SET version = version + 1 WHERE id = 0")
        stage.wait_confirmed(confirmed + 500)
        written = writers.stop()
    report = stage.report()
    assert report.exact(), report
    assert report.committed == workload.ROWS + written.events + 2
    assert written.unknown == 0 and stage.lane_pid() == lane


@pytest.mark.parametrize("old, new", [("1.1", "1.2"), ("1.2", "1.3")])
def test_tracked_writes_go_on_while_the_update_waits_for_a_vacuum(make_server, old, new):
    pg = make_server(autovacuum="off").start()
    pg.execute(f"CREATE EXTENSION outbox_relay VERSION '{old}'; CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')")
    with ThreadPoolExecutor() as pool, pg.connect() as vacuum, pg.connect() as updater:
        tables = vacuum.execute("""SELECT oid, oid::regclass::text FROM pg_class
                                    WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' AND NOT relispartition""")
        locks = f"SELECT relation, mode FROM pg_locks WHERE pid = {updater.info.backend_pid} AND locktype = 'relation'"
        waited_for = []
        for oid, table in tables.fetchall():
            vacuum.execute(f"BEGIN; LOCK {table} IN SHARE UPDATE EXCLUSIVE MODE")
            updating = pool.submit(updater.execute, f"BEGIN; ALTER EXTENSION outbox_relay UPDATE TO '{new}'; ROLLBACK")
            try:
                wait_until(lambda: updating.done() or pg.execute(f"{locks} AND relation = {oid} AND NOT granted"), 30)
                if not updating.done():
                    waited_for.append(table)
                    assert pg.execute(f"{locks} AND mode = 'AccessExclusiveLock'") == [], table
                    pg.execute(f"SET LOCAL lock_timeout = '10s'; INSERT INTO t VALUES ({len(waited_for)})")
            finally:
                vacuum.execute("COMMIT")
            updating.result()
    assert "outbox.webhook_delivery" in waited_for
    assert "outbox.schema_history" not in waited_for        # register_schema() locks it, so waiting could deadlock


def test_the_update_keeps_the_planner_settings_of_its_transaction(make_server):
    with make_server().start().connect() as session:
        session.execute("SET jit = off; SET enable_seqscan = off; BEGIN; CREATE EXTENSION outbox_relay")
        assert session.execute("SELECT current_setting('jit'), current_setting('enable_seqscan')").fetchall() == [("off", "off")]


def test_the_update_does_not_compare_each_delivery_with_each_event_of_its_job(make_server, receiver):
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1", autovacuum="off").start()
    pg.execute("""CREATE EXTENSION outbox_relay VERSION '1.1'; CREATE TABLE t (id int PRIMARY KEY, key int DEFAULT 1);
                  INSERT INTO t SELECT generate_series(1, 2000); SELECT outbox.track('t', '{"ordering_key": "key"}')""")
    receiver.answer = lambda request: 500       # with several keys, this would be an outage, for which the job waits
    create_webhook(pg, receiver, "a", event_types=["t.*"])
    jobs.backfill(pg, "t", webhook="a")
    wait_until(lambda: pg.value("SELECT count(*) = 2000 FROM outbox.webhook_delivery"), 60, "the deliveries are stored")
    # With many other webhooks, the planner expects few deliveries for this one.
    pg.execute("""INSERT INTO outbox.webhook_delivery
                         (webhook_id, id, key_hash, message_id, attempts, dead, event_type, content_type, body)
                  SELECT -n, n, 0, gen_random_uuid(), 1, true, '', '', '' FROM generate_series(1, 300) AS n;
                  ANALYZE""")
    plans = []
    with pg.connect() as session:
        session.add_notice_handler(lambda notice: plans.append(notice.message_primary))
        session.execute("""LOAD 'auto_explain'; SET auto_explain.log_min_duration = 0; SET auto_explain.log_level = warning;
                           SET auto_explain.log_analyze = on; SET auto_explain.log_nested_statements = on""")
        session.execute("ALTER EXTENSION outbox_relay UPDATE")
    updates = "".join(plan for plan in plans if "Update on webhook_delivery" in plan)
    assert updates and sum(int(rows) for rows in re.findall(r"Rows Removed by Join Filter: (\d+)", updates)) < 2000
    assert pg.value("SELECT count(job_id) FROM outbox.webhook_delivery") == 2000


def test_the_update_does_not_read_the_events_that_followed_a_job(make_server, receiver):
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    pg.execute("""CREATE EXTENSION outbox_relay VERSION '1.1';
                  CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.track('t')""")
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", event_types=["t.*"])
    jobs.wait(pg, jobs.backfill(pg, "t", webhook="a"), "emitted = 1")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhook_delivery"), 30, "the delivery is stored")
    pg.execute("UPDATE outbox.job SET state = 'done', finished_at = now()")
    wait_until(lambda: pg.value("SELECT finished_at < now() - interval '2 seconds' FROM outbox.job"), 30)
    pg.execute("SELECT count(outbox.emit('other', '{}')) FROM generate_series(1, 20000); INSERT INTO t VALUES (2)")
    wait_until(lambda: pg.value("SELECT count(*) = 2 FROM outbox.webhook_delivery"), 30, "a later delivery is stored")
    with pg.connect() as session:
        session.execute("BEGIN; ALTER EXTENSION outbox_relay UPDATE")
        [(read,)] = session.execute(r"""SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_all_tables
                                         WHERE relname ~ '^event_\d$'""").fetchall()
        session.execute("COMMIT")
    assert read < 100
    assert pg.value("SELECT count(job_id) FROM outbox.webhook_delivery") == 1


def test_a_library_serves_a_catalog_that_lacks_a_column_it_knows_and_has_one_it_does_not(stage):
    # A renamed column is both.
    stage.pg.execute("ALTER TABLE outbox.event RENAME schema_version TO region;"
                     " ALTER TABLE outbox.parked RENAME schema_version TO region;"
                     " ALTER TABLE outbox.relay ADD note text NOT NULL DEFAULT ''")
    stage.write(100)
    stage.pg.execute("SELECT outbox.emit('thing.seen', '{}', schema_version => '2')")
    _, messages = stage.read()
    assert "schema-version" not in messages[-1].headers
    report = stage.report()
    assert report.exact(), report


@pytest.mark.server(bound=False)
def test_a_parked_event_keeps_what_a_newer_catalog_says_of_it(stage):
    stage.pause()
    stage.write(1)
    # The event has the column's default, as PostgreSQL reads rows that are older than the column.
    stage.pg.execute("ALTER TABLE outbox.event ADD region text DEFAULT 'north'; ALTER TABLE outbox.parked ADD region text;"
                     " SELECT outbox.resume('default')")
    wait_until(lambda: stage.pg.execute("SELECT region FROM outbox.parked") == [("north",)], 30, "it is parked, whole")
    stage.broker.declare(stage.queue)
    report = stage.report()
    assert report.exact(), report


def test_a_role_with_all_functions_can_still_export_after_the_update(make_server):
    pg = make_server().start()
    pg.execute("""CREATE EXTENSION outbox_relay VERSION '1.5'; CREATE ROLE r LOGIN; GRANT USAGE ON SCHEMA outbox TO r;
                  GRANT SELECT ON ALL TABLES IN SCHEMA outbox TO r; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO r""")
    releases.update(pg)
    with pg.connect(user="r") as session:
        assert session.execute("SELECT outbox.export_config()").fetchall() == pg.execute("SELECT outbox.export_config()")
