"""How the commands connect and fail, and `status` and `trace`."""

import sys
from uuid import UUID

import pytest

from harness.command import CONTROLS


@pytest.mark.parametrize("arguments", [["-d", "password=hunter2 x"], ["-d", "postgresql://ann:x@hunter2@/app"],
                                       ["-d", "postgresql://:hunter2/x@/app"], ["postgresql://ann:hunter2@/app"],
                                       ["password=hunter2"], ["-d", "postgres:/ann:hunter2@/app"], [CONTROLS]])
def test_wrong_arguments_are_refused_without_their_password(command, arguments):
    assert "hunter2" not in command.error("status", *arguments, code=2)


def test_a_missing_server_or_extra_is_named(command, monkeypatch):
    assert "socket" in command.error("status", code=3)
    monkeypatch.setitem(sys.modules, "psycopg", None)
    assert "[cli]" in command.error("status")


def test_it_connects_as_psql_does(command, resting, monkeypatch):
    resting.execute("CREATE ROLE viewer LOGIN PASSWORD 'p@ss' IN ROLE pg_monitor; CREATE ROLE guest LOGIN")
    resting.require_password("viewer")
    resting.restart()
    assert "lacks the extension" in command.error("status", "-d", "template1")
    assert "another role" in command.error("status", "-U", "guest")
    assert "does not exist" in command.error("status", "-d", CONTROLS, code=3)
    monkeypatch.setenv("PGHOST", str(resting.data))
    assert command.json("resend", "--state=failing", "-d", f"postgresql://viewer:p%40ss@127.0.0.1:{resting.port}") == []
    flags = ["resend", "--state=failing", "-h", "127.0.0.1", "-p", resting.port, "-U", "viewer"]
    monkeypatch.setattr(sys.stdin, "isatty", lambda: False)
    assert "password" in command.error(*flags, code=3)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("outbox_relay.cli.database.getpass", lambda: "p@ss")
    assert command.json(*flags) == []
    assert "password" in command.error(*flags, "-w", code=3)


@pytest.mark.core
def test_the_status_agrees_with_health_and_escapes_users_text(command, resting):
    resting.execute("CREATE ROLE viewer LOGIN IN ROLE pg_monitor; SELECT outbox.create_relay('r', '{}')")
    resting.execute("SELECT outbox.pause_destination('relay', 'r', %s)", (CONTROLS,))
    status = command.json("status", "-U", "viewer", code=4)
    assert status["status"] == resting.value("SELECT status FROM outbox.health()") == "degraded"
    assert CONTROLS in status["destinations"][0]["detail"]
    assert "relay r: paused (degraded)" in command("status", code=4)
    resting.execute("SELECT outbox.create_webhook('w', 'http://127.0.0.1:1')")
    resting.execute("INSERT INTO outbox.webhook_state (webhook_id, last_id, backlog, dead, delivered, failed, dropped, dropped_at)"
                    " SELECT webhook_id, 0, 0, 0, 0, 0, 3, now() FROM outbox.webhook")
    assert command.json("status", code=5)["destinations"][0]["lost"] == 3


@pytest.mark.core
def test_an_event_is_traced_by_its_id_its_row_or_its_entity(command, resting):
    resting.execute("CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t'), outbox.create_relay('r', '{}')")
    resting.execute("INSERT INTO t VALUES (7)")
    (row,) = command.json("trace", "--table", "t", 7)
    assert [found["event_id"] for found in command.json("trace", "--entity", "t", 7)] == [row["event_id"]]
    assert [found["name"] for found in command.json("trace", row["event_id"])] == ["r"]
    assert "no destination knows" in command.error("trace", UUID(int=1))
    assert command.json("trace", "--table", "t", 8, code=1) == []
    assert "--table" in command.error("trace", 7, code=2)
    resting.execute("""CREATE SCHEMA "App"; ALTER TABLE t SET SCHEMA "App"; CREATE ROLE oncall LOGIN;
                       SELECT outbox.grant_access('oncall', 'operator')""")
    assert [found["event_id"] for found in command.json("trace", "--table", '"App".t', 7, "-U", "oncall")] == [row["event_id"]]
