"""What ALTER EXTENSION UPDATE locks and reads."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import jobs, releases
from harness.receiver import create_webhook
from harness.releases import LATEST, install_catalog
from harness.waiting import wait_until

UPDATE = "ALTER EXTENSION outbox_relay UPDATE"
EMIT = "SET LOCAL lock_timeout = '10s'; SELECT outbox.emit('a.b', '{}', event_id => gen_random_uuid())"


@pytest.mark.parametrize("release", ["1.0", "1.3", LATEST])
def test_writes_neither_wait_for_the_update_nor_hold_it_up(make_server, release):
    pg = install_catalog(make_server().start(), release)
    writes = EMIT + ("; SELECT outbox.schedule(gen_random_uuid()::text, '2100-01-01', 'a.b', '{}')" if release == LATEST else "")
    with pg.connect() as earlier, pg.connect() as updater:
        earlier.execute(f"BEGIN; {writes}")
        updater.execute(f"BEGIN; SET LOCAL lock_timeout = '10s'; {UPDATE}")
        pg.execute(writes)
        updater.execute("COMMIT")
        earlier.execute(f"{writes}; COMMIT")
    assert pg.value("SELECT count(*) FROM outbox.event") == 3


@pytest.mark.parametrize("table", ["outbox.webhook_delivery", "outbox.event_0"])
def test_the_update_blocks_nobody_while_it_waits_for_a_vacuum(make_server, table):
    pg = install_catalog(make_server(autovacuum="off").start(), "1.1")
    with ThreadPoolExecutor() as pool, pg.connect() as vacuum, pg.connect() as updater:
        vacuum.execute(f"BEGIN; LOCK outbox.event_0, {table} IN SHARE UPDATE EXCLUSIVE MODE")
        locks = f"SELECT mode FROM pg_locks WHERE pid = {updater.info.backend_pid} AND locktype = 'relation'"
        updating = pool.submit(updater.execute, UPDATE)
        try:
            wait_until(lambda: pg.execute(f"{locks} AND relation = '{table}'::regclass AND NOT granted"), 30)
            assert set(pg.execute(locks)) <= {("AccessShareLock",), ("RowExclusiveLock",), ("ShareUpdateExclusiveLock",)}
        finally:
            vacuum.execute("COMMIT")
        updating.result()


def test_the_update_keeps_the_planner_settings_of_its_transaction(make_server):
    with install_catalog(make_server().start(), "1.1").connect() as session:
        session.execute(f"SET jit = off; SET enable_seqscan = off; BEGIN; {UPDATE}")
        assert session.execute("SELECT current_setting('jit'), current_setting('enable_seqscan')").fetchall() == [("off", "off")]


def start_1_1(make_server):
    """Returns the server, and a function that restarts it with today's library."""
    def restart():
        pg.bin = current
        pg.restart()

    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1", autovacuum="off")
    current, pg.bin = pg.bin, releases.programs("1.1")
    return pg.start().install(), restart


@pytest.mark.long
def test_the_update_does_not_compare_each_delivery_with_each_event_of_its_job(make_server, receiver):
    pg, restart = start_1_1(make_server)
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY, key int DEFAULT 1);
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
    restart()
    plans = []
    with pg.connect() as session:
        session.add_notice_handler(lambda notice: plans.append(notice.message_primary))
        session.execute("""LOAD 'auto_explain'; SET auto_explain.log_min_duration = 0; SET auto_explain.log_level = warning;
                           SET auto_explain.log_analyze = on; SET auto_explain.log_nested_statements = on""")
        session.execute("ALTER EXTENSION outbox_relay UPDATE")
    updates = "".join(plan for plan in plans if "Update on webhook_delivery" in plan)
    assert updates and sum(int(rows) for rows in re.findall(r"Rows Removed by Join Filter: (\d+)", updates)) < 2000
    assert pg.value("SELECT count(job_id) FROM outbox.webhook_delivery") == 2000


@pytest.mark.long
def test_the_update_does_not_read_the_events_that_followed_a_job(make_server, receiver):
    pg, restart = start_1_1(make_server)
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.track('t')""")
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", event_types=["t.*"])
    jobs.wait(pg, jobs.backfill(pg, "t", webhook="a"), "emitted = 1")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhook_delivery"), 30, "the delivery is stored")
    pg.execute("UPDATE outbox.job SET state = 'done', finished_at = now()")
    wait_until(lambda: pg.value("SELECT finished_at < now() - interval '2 seconds' FROM outbox.job"), 30)
    pg.execute("SELECT count(outbox.emit('other', '{}')) FROM generate_series(1, 20000); INSERT INTO t VALUES (2)")
    wait_until(lambda: pg.value("SELECT count(*) = 2 FROM outbox.webhook_delivery"), 30, "a later delivery is stored")
    restart()
    with pg.connect() as session:
        session.execute("BEGIN; ALTER EXTENSION outbox_relay UPDATE")
        [(read,)] = session.execute(r"""SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_all_tables
                                         WHERE relname ~ '^event_\d$'""").fetchall()
        session.execute("COMMIT")
    assert read < 100
    assert pg.value("SELECT count(job_id) FROM outbox.webhook_delivery") == 1
