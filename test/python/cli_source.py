"""The commands in a database that has the SQL edition. `bob` has only the purpose "operator"."""

import json
import sys
from uuid import UUID

import pytest
from psycopg.rows import dict_row

from harness import processes, roles, sql_edition
from harness.command import CONTROLS, following
from harness.console import PACKAGE
from harness.receiver import wait_webhook
from harness.sql_edition import KEEP_EVENTS, apply_config, pull_entry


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


def test_the_second_server_shows_the_source_and_a_receivers_response(command, source, start_installed, receiver, monkeypatch):
    sql_edition.add_puller(source)
    second = command.use(start_installed(outbox_relay__webhook_allowed_networks="127.0.0.1"))
    second.execute("""SELECT outbox.drop_relay('default'); CREATE ROLE viewer LOGIN IN ROLE pg_monitor; CREATE TABLE untracked ();
                      CREATE ROLE bob LOGIN; SELECT outbox.grant_access('bob', 'operator')""")
    monkeypatch.setenv("PGUSER", "bob")
    assert "source" not in command.error("trace", "--table", "t", 1)
    receiver.answer = lambda request: (422, {}, f"no such customer {CONTROLS}{'x' * 5000}".encode())
    apply_config(second, webhooks={"crm": {"url": receiver.url, "retry_schedule": [3600]}}, pulls={"app": pull_entry(source.port)})
    source.execute("INSERT INTO t VALUES (1)")
    wait_webhook(second, "crm", "failed > 0")
    # A webhook's first failures do not count yet, so the pause makes the exit code independent of timing.
    second.execute("SELECT outbox.pause_destination('pull', 'public.app')")

    found = {row["kind"]: row for row in command.json("status", code=4)["destinations"]}
    assert found["pull"]["source"] == {"server": "app", "host": "127.0.0.1", "port": str(source.port), "dbname": "postgres"}
    assert found["pull"]["lag"] >= 0 and found["pull"]["backlog"] is None
    printed = command("status", code=4)
    assert "no such customer" in printed and "x" * 256 not in printed and "hunter2" not in printed
    assert f"port {source.port}" in printed and "outbox-relay status" in printed
    assert "outbox.webhook_attempts" in command("status", "-U", "viewer", code=4)

    for table in "t", "app.t", "untracked":
        assert "--entity" in command.error("trace", "--table", table, 1) and "at the source" in command.errors
    (traced,) = [row for row in command.json("trace", "--entity", "t", 1) if row["kind"] == "webhook"]
    assert traced["response"] == found["webhook"]["response"] and "no such customer" in command("trace", traced["event_id"])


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
