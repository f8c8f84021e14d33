"""pg_upgrade with work left over: log, positions and parked events mean the same to the new server.

OUTBOX_OLD_SERVER names the directory of an older server's programs, with the extension installed; without it the server is
upgraded to its own version, which takes the same way.
"""

import os
from pathlib import Path

import pytest

from harness import processes
from harness.postgres import Postgres
from harness.stage import Stage
from harness.waiting import wait_until

TABLES = ("SELECT target::text, trigger_name::text, enabled, rule::text FROM outbox.rules",
          "SELECT relay.*::text FROM outbox.relay ORDER BY relay_id",
          "SELECT parked.*::text FROM outbox.parked ORDER BY relay_id, id",
          "SELECT DISTINCT ON (relay_id, lane) progress.*::text FROM outbox.progress ORDER BY relay_id, lane, seq DESC",
          "SELECT log_id::text, database_oid FROM outbox.installation",
          "SELECT id, xid::text, event_type FROM outbox.event ORDER BY id")
EPOCH = 3       # transaction ids have gone round that often


def state(pg):
    return [pg.execute(query) for query in TABLES]


@pytest.fixture
def old_server(workdir, pg_config):
    directory = workdir / "old"
    bin_directory = os.environ.get("OUTBOX_OLD_SERVER") or Path(pg_config).parent
    server = Postgres(directory, Path(bin_directory, "pg_config")).create()
    processes.run([str(server.bin / "pg_resetwal"), "-e", str(EPOCH), str(server.data)])
    yield server
    server.remove()


@pytest.fixture
def stage(old_server, broker):
    opened = Stage(old_server, broker).open(bind=False)
    yield opened
    opened.close()


def leave_work(stage):
    """A relay that is in the middle: events settled, one parked, one of a transaction that it has passed by, and a backlog."""
    pg = stage.pg
    stage.broker.declare(stage.queue, binding="item.#")
    pg.execute("SELECT outbox.create_relay('second', '{\"exchange\": \"second\"}'); SELECT outbox.pause_destination('relay', 'second')")
    stage.connect_broker()
    with pg.connect(autocommit=False) as late:
        stage.write(200)
        late.execute("UPDATE item SET version = version + 1 WHERE id = 7")
        stage.write(200)
        pg.execute("SELECT outbox.emit('bad.type', '{}')")
        stage.wait_settled()
        wait_until(lambda: pg.value("SELECT count(*) FROM outbox.parked") == 1, 30, "the event without a queue is parked")
        pg.execute("SELECT outbox.pause_destination('relay', 'default')")
        stage.wait_state("paused")
        late.commit()
    stage.write(300)


def remove_unknown_column_option(old, new):
    """PostgreSQL 17.12 gives every column the option pg_attver. 18.6 does not know it, and so cannot restore any table."""
    if b"pg_attver" not in (new.bin / "postgres").read_bytes():
        old.execute("""UPDATE pg_attribute
                          SET attoptions = (SELECT array_agg(o) FROM unnest(attoptions) AS o WHERE o NOT LIKE 'pg_attver=%')
                        WHERE attoptions IS NOT NULL""")


def test_pg_upgrade_keeps_relays_positions_parked_events_and_rules_and_what_was_left_is_sent_once(stage, make_server):
    leave_work(stage)
    old, before = stage.pg, state(stage.pg)
    assert all(int(xid) >> 32 == EPOCH for _, xid, _ in before[-1])
    new = make_server()
    remove_unknown_column_option(old, new)
    old.stop()
    stage.pg = new.upgrade(old).start()
    assert state(stage.pg) == before

    stage.broker.declare(stage.queue)
    stage.connect_broker()
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    stage.write(100)
    report = stage.report()
    assert report.exact() and report.committed == 802, report
