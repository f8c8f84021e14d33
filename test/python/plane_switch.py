"""The guide for Plane, with the rules, the package, a Celery worker and RabbitMQ together. The application is in ./tracker."""

import json
import shutil
import textwrap
from pathlib import Path
from urllib.request import Request, urlopen
from uuid import UUID

import pytest

from harness import build, plane_guide, processes, roles, sources, tracker
from harness.django_project import DjangoProject
from harness.waiting import wait_until

WORKSPACE, ANN, BOB, CY = (str(UUID(int=number)) for number in range(1, 5))
QUEUE = "plane.event_stream.automations"
OLD_OUTBOX = sources.PLANE + """;
    CREATE FUNCTION old_trigger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO outbox (event_type, entity_type, entity_id, payload) VALUES ('old.created', 'workitem', new.id, '{}');
        RETURN NULL;
    END $$"""
CREATE_TRIGGERS = "CREATE TRIGGER old AFTER INSERT ON issues FOR EACH ROW EXECUTE FUNCTION old_trigger();"
USE_THE_PACKAGE = """
from django.db import connection
from django.apps import apps
from django.db.migrations.state import ProjectState
from outbox_relay.django import emit
from outbox_relay.django.operations import Track
from outbox_relay.django.testing import captured_events
state = ProjectState.from_apps(apps)
with connection.schema_editor() as editor:
    Track("Assignee").database_forwards("plane", editor, state, state)
with captured_events() as events:
    emit("custom", {})
print(events[0].event_type)
"""


@pytest.fixture
def pg(make_server, broker):
    """Plane before the switch."""
    server = make_server(outbox_relay__amqp_url=broker.url(), outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    server.execute("CREATE ROLE plane LOGIN; GRANT CREATE ON SCHEMA public TO plane")
    for sql in (tracker.DEMO / "tables.sql").read_text(encoding="utf-8"), OLD_OUTBOX, CREATE_TRIGGERS:
        roles.run(server, "plane", sql)
    (server.directory / "create_triggers.sql").write_text(CREATE_TRIGGERS, encoding="utf-8")
    (server.directory / "drop_triggers.sql").write_text("DROP TRIGGER old ON issues", encoding="utf-8")
    yield server
    server.stop()
    broker.delete(queues=["celery", QUEUE, f"{QUEUE}.dlq"], exchanges=["plane.event_stream"])


@pytest.fixture
def project(pg, broker, python, install, wheel):
    """With step 2 in place."""
    copy = DjangoProject(Path(__file__).with_name("tracker"), pg, python, install(wheel), CELERY_BROKER_URL=broker.url(),
                         DJANGO_SETTINGS_MODULE="plane.settings")
    shutil.copy(build.SOURCE / "examples/plane/outbox_tasks.py", copy.directory / "plane")
    settings, method = plane_guide.code(2, "python")
    for name, addition in ("settings.py", settings), ("serializers.py", textwrap.indent(method, "    ")):
        with open(copy.directory / "plane" / name, "a", encoding="utf-8") as file:
            file.write(addition)
    return copy


def test_each_action_makes_one_event_per_entity_with_its_user(pg, project, receiver):
    def act(user, action, expected, **data):
        last = pg.value("SELECT coalesce(max(id), 0) FROM outbox.event")
        headers = {"X-User": user, "Content-Type": "application/json"}
        with urlopen(Request(f"http://127.0.0.1:{port}/{action}", json.dumps(data).encode(), headers), timeout=60) as response:
            wanted.extend(expected)
            wait_until(lambda: len(events(last)) >= len(expected))
            return json.load(response)

    def events(after=0):
        return pg.execute("SELECT event_type, initiator_id, initiator_type FROM outbox.event"
                          " WHERE id > %s AND starts_with(event_type, 'workitem.') ORDER BY id", (after,))

    port, wanted = processes.free_port(), []
    pg.execute("INSERT INTO users (id, display_name) VALUES (%s, 'ann'), (%s, 'bob'), (%s, 'cy')", (ANN, BOB, CY))
    webhook = pg.value("INSERT INTO webhooks (workspace_id, url, issue, created_by_id) VALUES (%s, %s, true, %s)"
                       " RETURNING id::text", (WORKSPACE, receiver.url, ANN))
    for step in 1, 3, 4, 5:
        plane_guide.take(pg, step)
    server = f"--no-control-socket --bind=127.0.0.1:{port} django.core.wsgi:get_wsgi_application()"
    with project.celery_worker("plane") as output, project.running("gunicorn", *server.split(), ready="Booting worker"):
        issue = act(ANN, "create", [("workitem.created", ANN, "USER")], name="first", assignees=[ANN])
        act(BOB, "assign", [("workitem.updated", BOB, "USER")], issue=issue, assignees=[ANN, CY])
        act(CY, "assign", [("workitem.updated", CY, "USER")], issue=issue, assignees=[])
        act(CY, "comment", [("workitem.comment.created", CY, "USER")], issue=issue)
        act(BOB, "delete", [("workitem.deleted", BOB, "USER"), ("workitem.comment.deleted", BOB, "USER")], issue=issue)
        act(BOB, "create", [("workitem.created", BOB, "USER"), *[("workitem.updated", BOB, "SYSTEM.AUTOMATION")] * 2],
            name="auto", assignees=[])
        created, assigned, unassigned = [request.json for request in receiver.wait(7) if request.json["data"]["id"] == issue][:3]
        assert [[user["display_name"] for user in body["data"]["assignees"]] for body in (created, assigned, unassigned)] == [
            ["ann"], ["ann", "cy"], []]
        assert (assigned["activity"]["old_value"], assigned["activity"]["actor"]["display_name"]) == ([ANN], "bob")

        receiver.answer = lambda request: 410
        act(ANN, "create", [("workitem.created", ANN, "USER")], name="last", assignees=[])
        wait_until(lambda: f'email ["{webhook}", "{ANN}", "https://plane.example", ' in output())
        wait_until(lambda: output().count("touched 1") == 7)
    assert events() == wanted
    assert pg.execute("SELECT is_active FROM webhooks") == [(False,)]
    assert pg.value("SELECT count(*) FROM issues WHERE name = 'auto!!'") == 1
    assert project.manage("shell", "-v0", "-c", USE_THE_PACKAGE).endswith("custom\n")


def test_each_step_can_be_undone_and_taken_again(pg):
    def insert():
        """What it has caused: the types of its events, the unprocessed rows of the old outbox, and the active destinations."""
        issue = pg.value("INSERT INTO issues (name) VALUES ('n') RETURNING id::text")
        return (pg.value("SELECT string_agg(event_type, ', ') FROM outbox.event WHERE entity_id = %s"
                         "   AND event_type <> 'automation.requested'", (issue,)),
                pg.value("SELECT count(*) FROM outbox WHERE processed_at IS NULL"),
                pg.value("SELECT (SELECT count(*) FROM outbox.webhooks) + count(*) FROM outbox.inbox WHERE paused_at IS NULL"))

    pg.execute("INSERT INTO webhooks (workspace_id, url, issue) VALUES (%s, 'http://127.0.0.1/unused', true)", (WORKSPACE,))
    states = {0: (None, 1, 0), 1: ("old.created", 0, 0), 3: ("workitem.created", 0, 0), 4: ("workitem.created", 0, 1),
              5: ("workitem.created", 0, 2)}
    steps = [1, 3, 4, 5]
    for step in steps:
        plane_guide.take(pg, step)
        assert insert() == states[step]
    for step, before in reversed(list(zip(steps, states))):
        plane_guide.undo(pg, step)
        assert insert() == states[before]
    for step in 1, 3, 5:
        plane_guide.take(pg, step)
    pg.execute("SELECT outbox.resume_destination('inbox', 'automations')")
    assert insert() == states[5]
