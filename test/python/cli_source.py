"""The commands in a database that has the SQL edition. `bob` has only the purpose "operator"."""

import json
import sys
from uuid import UUID

import pytest
from psycopg.rows import dict_row

from harness import processes, roles, sql_edition
from harness.command import following
from harness.console import PACKAGE
from harness.sql_edition import KEEP_EVENTS


@pytest.fixture
def source(make_server, command, monkeypatch):
    pg = command.use(sql_edition.install(sql_edition.stock_server(make_server)))
    roles.run(pg, "ann", "CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t'), outbox.grant_access('bob', 'operator')")
    monkeypatch.setenv("PGUSER", "bob")
    return pg


def emit(session, event_type, count=1):
    session.execute("SELECT count(outbox.emit(%s, '{}')) FROM generate_series(1, %s::int)", (event_type, count))


def test_status_judges_the_source_and_the_other_commands_point_to_the_second_server(command, source, tmp_path):
    assert command.json("status") == {"status": "ok", "problems": [], "destinations": []}
    source.execute("INSERT INTO t VALUES (1); ALTER TABLE t DISABLE TRIGGER USER")
    printed = command("status", code=4)
    assert "capture disabled (degraded)" in printed and "second server" in printed and "reconcile" not in printed
    source.execute("UPDATE outbox.event SET created_at = now() - interval '2 hours'")
    assert [found["problems"] for found in command.json("status", code=5)["problems"]] == [["pull stalled"], ["capture disabled"]]

    (tmp_path / "outbox.yaml").write_text("relays: {}")
    for arguments in (["trace", UUID(int=1)], ["pause", "*"], ["config", "export"], ["config", "plan", tmp_path / "outbox.yaml"]):
        assert "second server" in command.error(*arguments)
    assert "outbox-relay sql-edition" in command.error("upgrade") and "CREATE EXTENSION" not in command.errors
    source.execute("CREATE ROLE guest LOGIN")
    assert "grant_access" in command.error("status", "-U", "guest") and "superuser" not in command.errors
    source.execute("CREATE DATABASE old")
    source.execute(sql_edition.released_script("1.5"), dbname="old")
    for name in "status", "tail":
        assert "outbox-relay sql-edition" in command.error(name, "-d", "old", "-U", "postgres")


def test_tail_shows_each_waiting_or_kept_event_once_and_counts_the_others(source, capsys):
    from outbox_relay.cli.source_reader import PAGE_EVENTS, SourceReader

    def new_types():
        return [event["event_type"] for event in reader.new_events()]

    emit(source, "a.before")
    with source.connect(user="bob", row_factory=dict_row, prepare_threshold=None) as connection, source.connect() as slow:
        reader = SourceReader(connection, ["a.*"])
        with slow.transaction():
            emit(slow, "a.slow")
            emit(source, "a.kept", PAGE_EVENTS + 1)
            emit(source, "other")
            source.execute(KEEP_EVENTS)
            emit(source, "a.waiting", PAGE_EVENTS + 1)
            assert new_types() == ["a.kept"] * (PAGE_EVENTS + 1) + ["a.waiting"] * (PAGE_EVENTS + 1)
            assert new_types() == []
        source.execute(KEEP_EVENTS)
        assert (new_types(), new_types(), capsys.readouterr().err) == (["a.slow"], [], "")

        emit(source, "a.deleted", 3)
        source.execute("DELETE FROM outbox.event")
        assert new_types() == [] and "3 events" in capsys.readouterr().err
        source.execute("TRUNCATE outbox.sql_edition_event RESTART IDENTITY")
        emit(source, "a.restarted")
        assert (new_types(), capsys.readouterr().err) == (["a.restarted"], "")

    with following([sys.executable, "-m", "outbox_relay.cli", "tail", "--json"],
                   env=processes.environment(PYTHONPATH=str(PACKAGE), **source.client_variables(user="bob"))) as tail:
        source.execute("INSERT INTO t VALUES (7)")
        assert json.loads(tail.stdout.readline())["payload"]["data"] == {"id": 7}
