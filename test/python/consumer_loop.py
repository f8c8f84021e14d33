"""The consumer loop of the manual, the Django command, and the examples for Node and Go."""

import os
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest

from harness import build, node
from harness.pages import blocks, section
from harness.waiting import wait_until

EXAMPLES = build.SOURCE / "examples/consumers"
# The second constraint fails only at the commit, unless the client checks it before.
SCHEMA = """
    CREATE TABLE known (event_type text PRIMARY KEY);
    INSERT INTO known VALUES ('good');
    CREATE TABLE activity (event_id uuid, event_type text CHECK (event_type <> 'bad') REFERENCES known INITIALLY DEFERRED);
    GRANT ALL ON activity TO {role};
    GRANT USAGE ON SCHEMA outbox TO {role};
    SELECT outbox.create_relay('search', '{{"consumer": "{role}", "max_attempts": 1}}')"""
DJANGO_HANDLER = """
from django.db import connection, transaction

def after_commit(event):
    with open("callbacks", "a") as file:
        print(event.event_type, file=file)
    raise RuntimeError("the broker is down")

def on_event(event):
    transaction.on_commit(lambda: after_commit(event))
    if event.event_type == "rollback":
        return transaction.set_rollback(True)
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO activity VALUES (%s, %s)", (str(event.event_id), event.event_type))
"""
UNUSUAL_FAILURES = """
import contextlib, psycopg

class Errors(Exception):
    def __len__(self):
        return 0

def handle(event, connection):
    connection.execute("INSERT INTO activity VALUES (%s, %s)", (event.event_id, event.event_type))
    if event.event_type == "swallowed":
        with contextlib.suppress(psycopg.Error):
            connection.execute("SELECT 1 / 0")
    elif event.event_type != "good":
        raise {"rollback": psycopg.Rollback(), "exit": SystemExit("Zo\\xeb"), "falsy": Errors()}[event.event_type]

Consumer("", "search", handle).run()
"""


@contextmanager
def running(args, **options):
    with subprocess.Popen(args, **options) as process:
        try:
            yield
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
        finally:
            process.kill()


def check_batch(pg, dbname="postgres"):
    """Emits good events around the failing ones, and waits until each has had its effect, once."""
    failing = ["bad", "unknown", "rollback"]
    pg.execute("SELECT outbox.emit(type, '{}') FROM unnest(%s::text[]) AS type", (["good", "good", *failing, "good"],), dbname)
    wait_until(lambda: pg.value("SELECT backlog = 0 FROM outbox.stats() WHERE relay = 'search'", dbname=dbname), 60)
    assert (pg.execute("SELECT event_id FROM activity ORDER BY 1", dbname=dbname)
            == pg.execute("SELECT event_id FROM outbox.event WHERE event_type = 'good' ORDER BY 1", dbname=dbname))
    assert {row[0] for row in pg.execute("SELECT event_type FROM outbox.dead_letters", dbname=dbname)} == set(failing)


def check_reconnecting(pg, dbname="postgres"):
    check_batch(pg, dbname)
    pg.restart("immediate")
    check_batch(pg, dbname)


@pytest.fixture
def pg(brokerless):
    brokerless.execute("CREATE ROLE indexer LOGIN;" + SCHEMA.format(role="indexer"))
    return brokerless


def test_the_manuals_loop_survives_failing_events_and_a_restart(pg, python, install, wheel):
    (code,) = (code for language, code in blocks(section("how-to/receiving.md", "## Python")) if language == "python")
    with running([python, "-c", code.replace("dbname=app ", "")], env=pg.client_variables() | {"PYTHONPATH": str(install(wheel))}):
        check_reconnecting(pg)


@pytest.fixture
def script(pg, python, install, wheel):
    return lambda code: {"args": [python, "-c", f"import sys; from outbox_relay.consumer import Consumer\n{code}"],
                         "env": pg.client_variables(user="indexer") | {"PYTHONPATH": str(install(wheel))}}


@pytest.mark.parametrize("code, message", [
    ("Consumer('', 'missing', print).run()", 'relay "missing" does not exist'),
    ("async def handle(*_): pass\nConsumer('', 'search', handle).run()", "without async or yield"),
], ids=["unknown relay", "async handler"])
def test_the_loop_raises_an_error_that_reconnecting_cannot_cure(pg, script, code, message):
    pg.execute("SELECT outbox.emit('good', '{}')")
    assert message in subprocess.run(**script(code), capture_output=True, text=True, timeout=60, check=False).stderr
    assert pg.execute("SELECT backlog, dead FROM outbox.stats()") == [(1, 0)]


def test_only_a_handler_that_returns_acknowledges_its_event(pg, script):
    types = ["rollback", "good", "rollback", "exit", "good", "falsy", "swallowed", "good"]
    pg.execute("INSERT INTO known SELECT unnest(%s::text[]) ON CONFLICT DO NOTHING", (types,))
    pg.execute("SELECT outbox.emit(type, '{}') FROM unnest(%s::text[]) AS type", (types,))
    with running(**script(UNUSUAL_FAILURES)):
        wait_until(lambda: pg.value("SELECT backlog = 0 FROM outbox.stats()"), 20)
    assert pg.execute("SELECT event_type FROM activity") == [("good",)] * 3
    dead = pg.execute("SELECT event_type, error FROM outbox.dead_letters")
    assert sorted(event_type for event_type, _ in dead) == ["exit", "falsy", "rollback", "rollback", "swallowed"]
    assert "SystemExit: Zoë" in dict(dead)["exit"] and "Rollback" in dict(dead)["rollback"]


@pytest.mark.parametrize("driver", ["psycopg2", "psycopg3"])
def test_the_django_command_survives_failing_events_and_a_restart(make_server, make_project):
    pg = make_server().start()
    project = make_project(pg)
    (project.directory / "shop/events.py").write_text(DJANGO_HANDLER, encoding="utf-8")
    dbname, role = project.manage("shell", "-v0", "-c", "from django.db import connection as c;"
                                  " print(c.settings_dict['NAME'], c.settings_dict['USER'])").split()
    pg.execute(SCHEMA.format(role=role), dbname=dbname)
    with running([project.python, "manage.py", "outbox_consume", "search", "shop.events.on_event"], cwd=project.directory,
                 env=project.variables):
        check_reconnecting(pg, dbname)
    assert (project.directory / "callbacks").read_text(encoding="utf-8").split() == ["good"] * 6


def test_the_node_example(pg):
    with running(["node", EXAMPLES / "receive_with_pg.js", "search"], env=node.environment() | pg.client_variables(user="indexer")):
        check_batch(pg)


def test_the_go_example(pg, tmp_path):
    for file in EXAMPLES / "receive_with_pgx.go", *(build.SOURCE / "test/go").iterdir():
        shutil.copy(file, tmp_path)
    assert subprocess.check_output(["gofmt", "-l", "."], cwd=tmp_path) == b""
    for command in ["vet", "."], ["build", "-o", "example", "."]:
        subprocess.run(["go", *command], cwd=tmp_path, check=True)
    with running([tmp_path / "example", "search"], env=os.environ | pg.client_variables(user="indexer")):
        check_batch(pg)
