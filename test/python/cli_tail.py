"""`outbox-relay tail`. Most tests step its reader themselves, so that they decide what happens between two queries."""

import json
import signal
import sys
import tracemalloc

import pytest
from psycopg.rows import dict_row

from harness import processes
from harness.command import CONTROLS, following
from harness.console import PACKAGE
from harness.waiting import wait_until
from outbox_relay.cli import log_reader


@pytest.fixture
def reader(resting):
    resting.execute("CREATE ROLE watcher LOGIN; GRANT USAGE ON SCHEMA outbox TO watcher; GRANT SELECT ON outbox.event TO watcher")
    emit(resting, "before")
    with resting.connect(user="watcher", row_factory=dict_row, prepare_threshold=None) as connection:
        yield log_reader.LogReader(connection, [])


def emit(session, event_type, count=1, size=1):
    session.execute("SELECT count(outbox.emit(%s, jsonb_build_object('a', repeat('x', %s)))) FROM generate_series(1, %s::int)",
                    (event_type, size, count))


def types(events):
    return [event["event_type"] for event in events]


def tail(pg, *arguments):
    return following([sys.executable, "-m", "outbox_relay.cli", "tail", *arguments],
                     env=processes.environment(PYTHONPATH=str(PACKAGE), **pg.client_variables(user="postgres")))


@pytest.mark.core
def test_late_commits_savepoints_and_prepared_transactions_are_shown_once(resting, reader):
    with resting.connect(autocommit=False) as late:
        for _ in range(70):     # more than a snapshot lists
            late.execute("SAVEPOINT s")
            emit(late, "late")
        late.execute("ROLLBACK TO s")
        with resting.connect() as prepared:
            prepared.execute("BEGIN; SELECT outbox.emit('prepared', '{}'); PREPARE TRANSACTION 'p'")
        assert types(reader.new_events()) == []
        emit(resting, "bulk", 3000)
        emit(late, "late")
        emit(resting, "bulk", 3000)
        window = reader.new_events()
        first = next(window)
    assert types([first, *window]) == ["bulk"] * 6000
    assert types(reader.new_events()) == ["late"] * 70
    resting.execute("COMMIT PREPARED 'p'")
    assert types(reader.new_events()) == ["prepared"]
    assert types(reader.new_events()) == []


def test_large_payloads_are_whole_and_are_not_held_together(resting, reader):
    emit(resting, "large", 60, 500_000)
    tracemalloc.start()
    try:
        assert [len(json.loads(event["payload"])["a"]) for event in reader.new_events()] == [500_000] * 60
        assert tracemalloc.get_traced_memory()[1] < 10_000_000
    finally:
        tracemalloc.stop()


def test_a_stalled_reader_lets_the_log_rotate_and_reports_the_gap(brokerless, capsys, monkeypatch):
    monkeypatch.setattr(log_reader, "STALL_MICROSECONDS", 0)
    with brokerless.connect(row_factory=dict_row) as connection:
        reader, from_empty_log = (log_reader.LogReader(connection, []) for _ in range(2))
        emit(brokerless, "old", log_reader.PAGE_EVENTS + 7)
        window = reader.new_events()
        next(window)
        brokerless.set(outbox_relay__retention="1s")
        wait_until(lambda: brokerless.value("SELECT count(*) FROM outbox.event") == 0, 120)
        list(window)
        assert "removed 7 events" in capsys.readouterr().err
        assert types(from_empty_log.new_events()) == [] and "may be missing" in capsys.readouterr().err
        with brokerless.connect() as holder, holder.transaction():
            holder.execute("LOCK outbox.event IN ACCESS SHARE MODE")        # keeps the next event in the log
            emit(brokerless, "new")
            assert types(reader.new_events()) == ["new"]
        assert "may be missing" in capsys.readouterr().err


def test_it_prints_harmless_lines_and_ends_quietly(resting):
    with tail(resting, "a.*") as text, tail(resting, "a.*", "--json") as lines:
        emit(resting, "other")
        resting.execute("SELECT outbox.emit('a.b', jsonb_build_object('s', %s::text, 'n', 0.10000000000000000001), 'e', %s)",
                        (CONTROLS, CONTROLS + "\n"))
        shown = [process.stdout.readline().removesuffix("\n") for process in (text, lines)]
        assert all(line.isprintable() and "0.10000000000000000001" in line for line in shown)
        assert json.loads(shown[1])["payload"]["s"] == CONTROLS
        text.send_signal(signal.SIGINT)
        lines.stdout.close()
        assert [(process.wait(60), process.stderr.read()) for process in (text, lines)] == [(-signal.SIGINT, ""), (141, "")]


def test_it_reports_a_lost_connection_and_refuses_a_standby(command, resting):
    with tail(resting) as process:
        resting.stop()
        assert process.wait(60) == 3
    (resting.data / "standby.signal").touch()
    processes.own(resting.data / "standby.signal")
    resting.start()
    assert "standby" in command.error("tail")
