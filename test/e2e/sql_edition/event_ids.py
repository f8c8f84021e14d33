"""The IDs of the SQL edition's events after its sequence has started again, as in a move by logical replication."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import roles, sql_edition

EMIT = "SELECT outbox.emit('t', jsonb_build_object('n', %s::int))"


@pytest.fixture
def source(make_server):
    return sql_edition.install(sql_edition.stock_server(make_server))


def test_new_events_follow_the_waiting_ones_after_the_sequence_has_started_again(source):
    writers = 16
    for round_ in range(5):
        source.execute("ALTER SEQUENCE outbox.sql_edition_event_id_seq RESTART")
        sessions = [source.connect() for _ in range(writers)]
        with ThreadPoolExecutor(writers) as pool:
            list(pool.map(lambda session, round_=round_: [session.execute(EMIT, (round_,)) for _ in range(3)], sessions))
        for session in sessions:
            session.close()
    assert source.execute("SELECT (payload ->> 'n')::int FROM outbox.event ORDER BY id") == [
        (round_,) for round_ in range(5) for _ in range(3 * writers)]


def test_the_jump_of_the_sequence_changes_neither_lastval_nor_the_backlog_and_holds_no_lock(source):
    source.execute("""INSERT INTO outbox.sql_edition_event (event_type, payload, initiator_type)
                      SELECT 't', '1', 'USER' FROM generate_series(1, 2000)""")
    roles.run(source, "ann", "CREATE TABLE t (id serial PRIMARY KEY); SELECT outbox.track('t')")
    with source.connect(autocommit=False) as session:
        session.execute("INSERT INTO t DEFAULT VALUES")
        assert session.execute("SELECT lastval(), (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')").fetchone() == (1, 0)
    assert 2000 < int(re.search(r"outbox_source_backlog{.*} (\d+)", source.value("SELECT outbox.metrics()")).group(1)) < 4000
