"""An event_id that the caller has chosen makes one event, even if concurrent transactions use it."""

import uuid
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness.waiting import wait_blocked

EMIT = "SELECT outbox.emit('t', %s, event_id => %s)"


@pytest.fixture(params=["SELECT", "CREATE INDEX ON outbox.emitted (id)"], ids=["plain", "with a further index"])
def pg(log, request):
    log.execute(f"CREATE EXTENSION amcheck; {request.param}")
    yield log
    log.execute("SELECT bt_index_check(indexrelid, true) FROM pg_index WHERE indrelid = 'outbox.emitted'::regclass")


@pytest.mark.parametrize("end, winner", [("COMMIT", 1), ("ROLLBACK", 2)])
@pytest.mark.core("plain-COMMIT-1")
def test_the_second_caller_waits_for_the_first(pg, end, winner):
    event_id = uuid.uuid4()
    with pg.connect(autocommit=False) as first, pg.connect() as second, ThreadPoolExecutor() as pool:
        first.execute(EMIT, ("1", event_id))
        pid, waiting = second.info.backend_pid, pool.submit(second.execute, EMIT, ("2", event_id))
        wait_blocked(pg, pid)
        first.execute(end)
        waiting.result()
    assert pg.execute("SELECT payload FROM outbox.event JOIN outbox.emitted USING (id)") == [(winner,)]
    assert pg.value("SELECT count(*) FROM outbox.event") == 1


def test_an_id_that_a_snapshot_cannot_see_is_a_serialization_failure(pg):
    event_id = uuid.uuid4()
    with pg.connect(autocommit=False) as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        pg.execute(EMIT, ("1", event_id))
        with pytest.raises(psycopg.errors.SerializationFailure):
            old.execute(EMIT, ("2", event_id))


def test_sessions_that_race_for_the_same_ids_write_each_once(pg):
    def emit_all(_):
        with pg.connect() as session:
            session.execute("""DO $$ BEGIN FOR i IN 1..2000 LOOP
                                   PERFORM outbox.emit('t', '1', event_id => md5(i::text)::uuid); COMMIT;
                               END LOOP; END $$""")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(emit_all, range(4)))
    assert pg.execute("SELECT count(*), count(DISTINCT event_id) FROM outbox.event") == [(2000, 2000)]


def test_duplicates_do_not_fill_the_table(pg):
    pg.execute("SELECT count(outbox.emit('t', '1', event_id => md5('')::uuid)) FROM generate_series(1, 5000)")
    assert pg.value("SELECT pg_relation_size('outbox.emitted') / current_setting('block_size')::int") == 1
