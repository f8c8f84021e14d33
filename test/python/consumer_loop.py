"""The consumer loop of the manual, the Django command, the examples for Node, Go and JDBC, and the recipes for Prisma and sqlc."""

import os
import re
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest

from harness import build, java, node, sql_edition, virtualenvs
from harness.pages import blocks, section
from harness.waiting import wait_until

EXAMPLES = build.SOURCE / "examples/consumers"
RECIPES = build.SOURCE / "test/recipes"
# The second constraint fails only at the commit, unless the client checks it before.
SCHEMA = """
    CREATE TABLE known (event_type text PRIMARY KEY);
    INSERT INTO known VALUES ('good');
    CREATE TABLE activity (event_id uuid, event_type text CHECK (event_type <> 'bad') REFERENCES known INITIALLY DEFERRED);
    GRANT ALL ON activity TO {role};
    GRANT USAGE ON SCHEMA outbox TO {role};
    SELECT outbox.create_relay('search', '{{"consumer": "{role}"}}')"""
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
SECOND_DATABASE = """
from django.db import connections

def on_event(event):
    with connections["other"].cursor() as cursor:
        cursor.execute("SELECT 1" if event.event_type == "good" else "SELECT pg_terminate_backend(pg_backend_pid())")
"""
# Its payload says how many seconds an event takes. The first two calls for an event with an entity find a service down.
PRINTING = """
import time, outbox_relay.consumer
refusals = [1, 2]

def handle(event, connection):
    print(event.id, flush=True)
    time.sleep(event.payload)
    connection.execute("INSERT INTO activity VALUES (%s, %s)", (event.event_id, event.event_type))
    if event.entity_id and refusals:
        raise outbox_relay.consumer.NotNow(f"down {refusals.pop()}")

Consumer("", "search", handle).run()
"""
PRISMA_LOOP = """
const {PrismaPg} = require('@prisma/adapter-pg');
const prisma = new (require('./client').PrismaClient)({adapter: new PrismaPg({})});

async function onEvent(tx, event) {
  await tx.activity.create({data: {event_id: event.event_id, event_type: event.event_type}});
}

process.on('SIGTERM', () => process.exit(0));
(async () => { for (;;) await receiveBatch(prisma, onEvent); })();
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
            yield process
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
        finally:
            process.kill()


def failed_events(pg, dbname="postgres"):
    """Waits until each event was tried. Returns the type and error of those that have failed."""
    wait_until(lambda: pg.value("SELECT backlog = 0 FROM outbox.stats() WHERE relay = 'search'", dbname=dbname)
               and not pg.execute("SELECT 1 FROM outbox.parked WHERE attempts = 0", dbname=dbname), 60)
    return sorted(pg.execute("SELECT event_type, last_error FROM outbox.parked WHERE state = 'parked'", dbname=dbname))


def check_batch(pg, dbname="postgres"):
    """Emits good events around the failing ones, and waits until each has had its effect, once."""
    failing = ["bad", "unknown", "rollback"]
    pg.execute("SELECT outbox.emit(type, '{}') FROM unnest(%s::text[]) AS type", (["good", "good", *failing, "good"],), dbname)
    assert [event_type for event_type, _ in failed_events(pg, dbname)] == sorted(failing)
    assert (pg.execute("SELECT event_id FROM activity ORDER BY 1", dbname=dbname)
            == pg.execute("SELECT event_id FROM outbox.event WHERE event_type = 'good' ORDER BY 1", dbname=dbname))
    pg.execute("SELECT outbox.skip_event('relay', 'search', event_id::text) FROM outbox.parked WHERE state = 'parked'",
               dbname=dbname)


def check_reconnecting(pg, dbname="postgres"):
    check_batch(pg, dbname)
    pg.restart("immediate")
    check_batch(pg, dbname)


@pytest.fixture
def pg(brokerless):
    brokerless.execute("CREATE ROLE indexer LOGIN;" + SCHEMA.format(role="indexer"))
    return brokerless


def test_the_manuals_loop_survives_failing_events_and_a_restart(pg, python, install, wheel):
    (code,) = (code for language, code in blocks(section("how-to/consumers.md", "## Python")) if language == "python")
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
    assert pg.execute("SELECT backlog, refused FROM outbox.stats()") == [(1, 0)]


@pytest.mark.parametrize("statement", ["COMMIT", "ROLLBACK"])
def test_a_handler_that_ends_the_transaction_is_named_and_keeps_no_write(pg, script, statement):
    pg.execute("SELECT outbox.emit('good', '0'), outbox.emit('good', '1')")
    code = f"""def handle(event, connection):
                   connection.execute("INSERT INTO activity VALUES (%s, 'good')", (event.event_id,))
                   connection.execute("{statement}" if event.payload else "SELECT")\nConsumer('', 'search', handle).run()"""
    result = subprocess.run(**script(code), capture_output=True, text=True, timeout=60, check=False)
    assert "must not run COMMIT or ROLLBACK" in result.stderr
    assert pg.execute("TABLE activity") == []


@pytest.mark.core
def test_only_a_handler_that_returns_acknowledges_its_event(pg, script):
    types = ["rollback", "good", "rollback", "exit", "good", "falsy", "swallowed", "good"]
    pg.execute("INSERT INTO known SELECT unnest(%s::text[]) ON CONFLICT DO NOTHING", (types,))
    pg.execute("SELECT outbox.emit(type, '{}') FROM unnest(%s::text[]) AS type", (types,))
    with running(**script(UNUSUAL_FAILURES)):
        failed = failed_events(pg)
    assert pg.execute("SELECT event_type FROM activity") == [("good",)] * 3
    assert [event_type for event_type, _ in failed] == ["exit", "falsy", "rollback", "rollback", "swallowed"]
    assert "SystemExit: Zoë" in dict(failed)["exit"] and "Rollback" in dict(failed)["rollback"]


def emit_slow(pg, count, seconds):
    pg.execute("SELECT count(outbox.emit('good', to_jsonb(%s::float))) FROM generate_series(1, %s::int)", (seconds, count))


def event_ids(pg):
    return [number for number, in pg.execute("SELECT id FROM outbox.event ORDER BY id")]


def wait_handled(pg, count):
    wait_until(lambda: pg.value("SELECT count(*) FROM activity") == count, 60)


@pytest.fixture
def calls(script, tmp_path):
    """calls(): the events for which PRINTING has been called. calls.process() runs it."""
    def read():
        return [int(line) for line in (tmp_path / "calls").read_text().split()]

    with (tmp_path / "calls").open("a") as output:
        options = script(PRINTING)
        read.process = lambda: running(**options, stdout=output)
        yield read


@pytest.mark.parametrize("restarts, seconds", [(1, 0.4), pytest.param(10, 6.5, marks=pytest.mark.long)])
def test_a_slow_handler_commits_in_time_and_repeats_no_call(pg, calls, note, restarts, seconds):
    pg.set(outbox_relay__claim_timeout="15s")
    emit_slow(pg, 150, seconds)
    for _ in range(restarts):
        before = len(calls())
        with calls.process():
            wait_until(lambda: len(calls()) > pg.value("SELECT count(*) FROM activity") > before, 14)
            begun = len(calls())
        assert len(calls()) <= begun + 1
    handled = pg.value("SELECT count(*) FROM activity")
    note(f"{restarts} restarts: {len(calls())} calls for {handled} events")
    assert calls() == event_ids(pg)[:handled]


def test_not_now_keeps_the_finished_work_and_uses_no_attempt(pg, calls, capfd):
    pg.execute("SELECT outbox.emit('good', '0'), outbox.emit('good', '0', 'thing', '1'), outbox.emit('bad', '0'),"
               " outbox.emit('good', '0')")
    first, postponed, *rest = event_ids(pg)
    with calls.process():
        wait_handled(pg, 3)
        assert calls()[:6] == [first, postponed, postponed, postponed, *rest]
        emit_slow(pg, 2, 0)
        wait_handled(pg, 5)
    assert pg.execute("SELECT event_type FROM outbox.parked") == [("bad",)]
    assert "Trying again in 0.5 s, after NotNow: down 1" in capfd.readouterr().err


def test_the_loop_logs_why_the_server_has_ended_its_session(pg, calls, capfd):
    pg.execute("ALTER ROLE indexer SET idle_in_transaction_session_timeout = 300")
    emit_slow(pg, 1, 0.6)
    with calls.process():
        wait_until(lambda: len(calls()) > 1, 10)
    assert re.search("Reconnecting .* due to idle-in-transaction timeout", capfd.readouterr().err)


@contextmanager
def django_command(pg, project, handler):
    """Yields the name of its database."""
    (project.directory / "shop/events.py").write_text(handler, encoding="utf-8")
    dbname, role = project.manage("shell", "-v0", "-c", "from django.db import connection as c;"
                                  " print(c.settings_dict['NAME'], c.settings_dict['USER'])").split()
    pg.execute(SCHEMA.format(role=role), dbname=dbname)
    with running([project.python, "manage.py", "outbox_consume", "search", "shop.events.on_event"], cwd=project.directory,
                 env=project.variables):
        yield dbname


@pytest.mark.parametrize("driver", ["psycopg2", "psycopg3"])
def test_the_django_command_survives_failing_events_and_a_restart(make_server, make_project):
    pg = make_server().start()
    project = make_project(pg)
    with django_command(pg, project, DJANGO_HANDLER) as dbname:
        check_reconnecting(pg, dbname)
    assert (project.directory / "callbacks").read_text(encoding="utf-8").split() == ["good"] * 6


def test_the_django_command_replaces_a_broken_connection_to_another_database(make_server, make_project):
    pg = make_server().start()
    pg.execute("CREATE DATABASE other")
    with django_command(pg, make_project(pg, CONN_MAX_AGE="600"), SECOND_DATABASE) as dbname:
        pg.execute("SELECT outbox.emit(type, '{}') FROM unnest('{good, breaks, good, good}'::text[]) AS type", dbname=dbname)
        assert [event_type for event_type, _ in failed_events(pg, dbname)] == ["breaks"]
    assert pg.value("SELECT confirmed FROM outbox.stats() WHERE relay = 'search'", dbname=dbname) == 3


def test_the_node_example(pg):
    with running(["node", EXAMPLES / "receive_with_pg.js", "search"], env=node.environment() | pg.client_variables(user="indexer")):
        check_batch(pg)


@pytest.mark.long
def test_the_go_example(pg, tmp_path):
    for file in EXAMPLES / "receive_with_pgx.go", *(build.SOURCE / "test/go").iterdir():
        shutil.copy(file, tmp_path)
    assert subprocess.check_output(["gofmt", "-l", "."], cwd=tmp_path) == b""
    for command in ["vet", "."], ["build", "-o", "example", "."]:
        subprocess.run(["go", *command], cwd=tmp_path, check=True)
    with running([tmp_path / "example", "search"], env=os.environ | pg.client_variables(user="indexer")):
        check_batch(pg)


@pytest.mark.long
def test_the_recipe_for_sqlc(pg, tmp_path):
    wrap, track, types, queries = (code for _, code in blocks(section("how-to/frameworks.md", "## sqlc and goose")))
    for source in RECIPES / "sqlc", build.SOURCE / "test/go":
        shutil.copytree(source, tmp_path, dirs_exist_ok=True)
    (tmp_path / "migrations").mkdir()
    for name, text in (("outbox.sql", sql_edition.SCRIPT), ("migrations/00003_track.sql", track), ("outbox_types.sql", types),
                       ("queries.sql", queries)):
        (tmp_path / name).write_text(text, encoding="utf-8")
    sqlc = virtualenvs.go_program("github.com/sqlc-dev/sqlc/cmd/sqlc", "v1.31.1")
    subprocess.run(f"{wrap}{sqlc} generate && go build -o example .", shell=True, cwd=tmp_path, check=True)
    with running([tmp_path / "example"], env=os.environ | pg.client_variables(user="indexer")):
        check_batch(pg)


@pytest.mark.long
def test_the_recipe_for_prisma(pg, tmp_path):
    shutil.copy(RECIPES / "schema.prisma", tmp_path)
    _, (_, recipe) = blocks(section("how-to/frameworks.md", "## Prisma"))
    (tmp_path / "main.js").write_text(recipe + PRISMA_LOOP, encoding="utf-8")
    # Generating a client does not use the engine for migrations, which Prisma would otherwise download.
    variables = node.environment(node.PRISMA) | {"CHECKPOINT_DISABLE": "1", "PRISMA_SCHEMA_ENGINE_BINARY": "/bin/false"}
    (tmp_path / "node_modules").symlink_to(variables["NODE_PATH"])
    subprocess.run(["node_modules/.bin/prisma", "generate"], cwd=tmp_path, env=variables, check=True)
    with running(["node", "main.js"], cwd=tmp_path, env=variables | pg.client_variables(user="indexer")):
        check_batch(pg)


def test_the_jdbc_example(pg, tmp_path):
    with subprocess.Popen([*java.command(tmp_path), "ReceiveWithJdbc", java.url(pg, "indexer"), "search"]) as process:
        try:
            check_batch(pg)
            process.terminate()
            process.wait(30)
        finally:
            process.kill()
