"""Finding the first events of a backlog reads all of it. That must not be repeated while nobody acknowledges them."""

import uuid

import psycopg
import pytest

from harness import handlers
from harness.clients import Client, assert_counted_once, client, create_relay
from harness.postgres import Postgres
from harness.waiting import wait_until

BACKLOG = 10_000
BATCH = 300     # more than the keeper reads by itself
ROWS_READ = "SELECT sum(seq_tup_read + idx_tup_fetch) FROM {} WHERE relname ~ '^event_[0-9]+$'"


@pytest.fixture
def pg(brokerless: Postgres) -> Postgres:
    create_relay(brokerless)
    brokerless.execute("""SELECT outbox.create_relay('witness', '{"consumer": "app"}');
                          SELECT outbox.pause_destination('relay', 'witness')""")
    return brokerless


def run_keeper(pg: Postgres) -> None:
    """Waits for a new round. The keeper logs the pause of the second relay when it has tended the first."""
    reason = str(uuid.uuid4())
    pg.execute("SELECT outbox.resume_destination('relay', 'witness'), outbox.pause_destination('relay', 'witness', %s)", (reason,))
    wait_until(lambda: reason in pg.log_text())


def rows_read_by(one: Client, end: str = "ROLLBACK") -> int:
    count = ROWS_READ.format("pg_stat_xact_user_tables")
    before, = one.session.execute(count).fetchone()
    assert one.receive(BATCH) == [("1", n + 1) for n in range(BATCH)]
    after, = one.session.execute(count).fetchone()
    one.session.execute(end)
    return after - before


def test_the_keeper_reads_the_backlog_of_an_absent_client_once(pg: Postgres) -> None:
    handlers.emit(pg, 1, BACKLOG)
    run_keeper(pg)
    records = pg.value("SELECT max(seq) FROM outbox.progress")
    run_keeper(pg)
    assert pg.value("SELECT max(seq) FROM outbox.progress") == records
    pg.restart()        # the keeper reports its statistics when it exits
    assert BACKLOG <= pg.value(ROWS_READ.format("pg_stat_user_tables")) < 2 * BACKLOG
    with client(pg) as one:
        assert rows_read_by(one) < 2 * BATCH


@pytest.mark.parametrize("end", ["ROLLBACK", "COMMIT"])
def test_a_client_that_never_acknowledges_stops_reading_the_backlog(pg: Postgres, end: str) -> None:
    handlers.emit(pg, 1, BATCH // 2)
    run_keeper(pg)      # so a batch reaches beyond the window that the keeper has recorded
    handlers.emit(pg, 1, BACKLOG - BATCH // 2, first=BATCH // 2 + 1)
    with client(pg) as one:
        wait_until(lambda: rows_read_by(one, end) < 2 * BATCH, 8, "a call reads only its batch", interval=0)
        assert one.take(BACKLOG) == [("1", n + 1) for n in range(BACKLOG)]
    assert_counted_once(pg)


def test_the_keeper_finishes_the_search_of_a_canceled_call(pg: Postgres) -> None:
    handlers.emit(pg, 1, BATCH // 2)
    run_keeper(pg)
    handlers.emit(pg, 1, BACKLOG, first=BATCH // 2 + 1)
    keeper, = pg.pids("outbox_relay keeper")
    with client(pg) as one:
        with pg.frozen(keeper), pg.connect() as holder, holder.transaction(), pytest.raises(psycopg.errors.LockNotAvailable):
            holder.execute("LOCK outbox.progress")
            one.session.execute("SET LOCAL lock_timeout = 10")
            one.receive(BATCH)
        one.session.rollback()
        run_keeper(pg)
        assert rows_read_by(one) < 2 * BATCH
