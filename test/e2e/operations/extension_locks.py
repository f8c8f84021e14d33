"""An update or a drop of the extension gives way in a deadlock, so neither it nor the other session fails."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg
import pytest

from harness.releases import CURRENT, LATEST, as_released, install_catalog
from harness.waiting import wait_blocked

UPDATE = "ALTER EXTENSION outbox_relay UPDATE"
DROP = "DROP EXTENSION outbox_relay CASCADE"
VERSION = "SELECT max(extversion) FROM pg_extension WHERE extname = 'outbox_relay'"
MONITORS = [f"SELECT * FROM outbox.{name}" for name in ("metrics()", "health()", "stats()", "problems()", "webhooks", "slices")]
# In the order in which the update replaces them. Before it, a query may be refused, but only after it has locked its view.
VIEWS = ["rules", "webhooks", "scheduled", "dead_letters"]
VIEW_LOCKS = [f"LOCK outbox.{view} IN ACCESS SHARE MODE" for view in VIEWS]


@pytest.fixture
def pg(make_server):
    server = make_server(log_lock_waits="on").start()
    server.execute("CREATE TABLE t (id int PRIMARY KEY); CREATE ROLE admin SUPERUSER LOGIN")
    with as_released(install_catalog(server, LATEST, owner="admin")) as session:
        session.execute("SELECT outbox.track('t'); INSERT INTO t VALUES (1)")
    return server


@pytest.mark.parametrize("ddl, version", [(UPDATE, CURRENT), (DROP, None), ("DROP OWNED BY admin CASCADE", None)])
def test_monitoring_and_tracked_writes_do_not_deadlock_with_ddl_that_waits_for_them(pg, ddl, version):
    if ddl == UPDATE:       # which locks no tracked table
        transactions = [(VIEW_LOCKS[-1], VIEW_LOCKS)]
    else:
        pg.execute(UPDATE)
        transactions = [("TABLE outbox.relay", MONITORS), ("LOCK t IN ROW EXCLUSIVE MODE", ["INSERT INTO t VALUES (2)"])]
    before = pg.value(VERSION)
    with ThreadPoolExecutor() as pool, pg.connect() as admin, pg.connect() as user:
        for first, others in transactions:
            user.execute(f"BEGIN; {first}")
            running = pool.submit(admin.execute, f"BEGIN; {ddl}")
            wait_blocked(pg, admin.info.backend_pid, by=user.info.backend_pid)
            for statement in [*others, "ROLLBACK"]:
                user.execute(statement)
            running.result()
            assert admin.execute(VERSION).fetchall() == [(version,)]
            assert admin.execute("SHOW log_lock_waits").fetchall() == [("on",)]
            admin.execute("ROLLBACK")
    assert pg.value(VERSION) == before


def test_an_update_finishes_while_monitoring_is_queried_without_a_pause(pg):
    def query(statement):
        with pg.connect(prepare_threshold=None) as session:
            started.wait(30)
            while not done.is_set():
                # A call that the commit overtakes still has the old body, which names functions that the update has dropped.
                with suppress(psycopg.errors.ObjectNotInPrerequisiteState, psycopg.errors.UndefinedFunction):
                    session.execute(statement)
            session.execute(statement)

    started, done = threading.Barrier(len(MONITORS) + 1), threading.Event()
    with ThreadPoolExecutor(len(MONITORS)) as pool:
        queries = pool.map(query, MONITORS)
        try:
            started.wait(30)
            pg.execute(f"SET LOCAL statement_timeout = '30s'; {UPDATE}")
        finally:
            done.set()
        list(queries)
    assert pg.value(VERSION) == CURRENT


def test_a_drop_that_waits_obeys_lock_timeout_and_logs_no_flood(pg):
    with pg.connect() as admin, pg.connect() as user:
        user.execute("BEGIN; TABLE outbox.relay")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            admin.execute(f"SET LOCAL lock_timeout = '200ms'; {DROP}")
        assert f"process {admin.info.backend_pid} still waiting" not in pg.log_text()
        user.execute("COMMIT")
        admin.execute(DROP)


def test_a_deadlock_on_a_lock_from_before_the_statement_is_reported(pg):
    with ThreadPoolExecutor() as pool, pg.connect() as user, pg.connect() as admin:
        admin.execute("BEGIN; LOCK t")
        user.execute("SET deadlock_timeout = '1h'; BEGIN; TABLE outbox.relay")
        reading = pool.submit(user.execute, "TABLE t")
        wait_blocked(pg, user.info.backend_pid, by=admin.info.backend_pid)
        with pytest.raises(psycopg.errors.DeadlockDetected):
            admin.execute(DROP)
        reading.result()
