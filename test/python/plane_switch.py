"""The guides for Plane, with the rules, the package, a Celery worker and RabbitMQ together. The application is in ./tracker."""

import json
import re
import shutil
from contextlib import contextmanager
from pathlib import Path
from subprocess import CalledProcessError
from urllib.error import HTTPError
from urllib.request import Request, urlopen
from uuid import UUID

import pytest

from harness import plane_guide, processes, roles, sources, sql_edition, tracker
from harness.build import SOURCE
from harness.certificates import Authority
from harness.django_project import DjangoProject
from harness.pages import examples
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
    Track("IssueAssignee").database_forwards("db", editor, state, state)
with captured_events() as events:
    emit("custom", {})
print(events[0].event_type)
"""


@pytest.fixture
def settings(broker):
    return {"outbox_relay__amqp_url": broker.url(), "outbox_relay__webhook_allowed_networks": "127.0.0.1"}


@pytest.fixture
def pg(make_server, broker, settings):
    """Plane before the switch."""
    server = make_server(**settings).start()
    server.execute("CREATE ROLE plane LOGIN; GRANT CREATE ON SCHEMA public TO plane")
    for sql in (tracker.DEMO / "tables.sql").read_text(encoding="utf-8"), OLD_OUTBOX, CREATE_TRIGGERS:
        roles.run(server, "plane", sql)
    server.execute("INSERT INTO users (id, display_name) VALUES (%s, 'ann'), (%s, 'bob'), (%s, 'cy')", (ANN, BOB, CY))
    (server.directory / "create_triggers.sql").write_text(CREATE_TRIGGERS, encoding="utf-8")
    (server.directory / "drop_triggers.sql").write_text("DROP TRIGGER old ON issues", encoding="utf-8")
    yield server
    server.stop()
    broker.delete(queues=["celery", QUEUE, f"{QUEUE}.dlq", "my_consumer", "my_consumer.dlq"], exchanges=["plane.event_stream"])


@pytest.fixture
def project(pg, broker, python):
    """With the files and the variables that the compose override gives Plane's backend."""
    copy = DjangoProject(Path(__file__).with_name("tracker"), pg, python, pg.directory / "project", with_extension=False,
                         CELERY_BROKER_URL=broker.url(), **plane_guide.SERVICES["api"]["environment"])
    for target, source in plane_guide.mounts("api").items():
        (shutil.copytree if source.is_dir() else shutil.copy)(source, copy.directory / target.removeprefix("/code/"))
    return copy


@pytest.fixture
def webhook(pg, receiver):
    return pg.value("INSERT INTO webhooks (workspace_id, url, issue, issue_comment, created_by_id)"
                    " VALUES (%s, %s, true, true, %s) RETURNING id::text", (WORKSPACE, receiver.url, ANN))


@pytest.fixture
def public_edition(pg):
    """Returns the function that switches it."""
    pg.execute("DROP TRIGGER old ON issues; ALTER ROLE plane SUPERUSER")
    return lambda: plane_guide.follow(pg, "2. Install")


@contextmanager
def running(project):
    """Yields a function that calls the API, and one that returns the worker's output."""
    def call(user, path, **data):
        headers = {"X-User": user, "Content-Type": "application/json"}
        with urlopen(Request(f"http://127.0.0.1:{port}/{path}", json.dumps(data).encode() if data else None, headers),
                     timeout=60) as response:
            return json.load(response)

    port = processes.free_port()
    server = f"--no-control-socket --bind=127.0.0.1:{port} django.core.wsgi:get_wsgi_application()"
    with project.celery_worker("plane") as output, project.running("gunicorn", *server.split(), ready="Booting worker"):
        yield call, output


def events(pg, after=0):
    return pg.execute("SELECT event_type, initiator_id, initiator_type FROM outbox.event"
                      " WHERE id > %s AND starts_with(event_type, 'workitem.') ORDER BY id", (after,))


def test_a_nightly_task_names_no_user_and_a_write_outside_django_names_the_column(pg, project, public_edition, webhook, receiver):
    public_edition()
    pg.execute("INSERT INTO issues (workspace_id, name, created_by_id) VALUES (%s, 'old', %s)", (WORKSPACE, ANN))
    with project.celery_worker("plane"):
        project.manage("shell", "-c", "from plane.tasks import nightly; nightly.delay()")
        created, archived, deleted = (request.json["activity"] for request in receiver.wait(3))
    assert events(pg) == [("workitem.created", ANN, "USER"), ("workitem.updated", None, "SYSTEM.AUTOMATION"),
                          ("workitem.deleted", None, "SYSTEM.AUTOMATION")]
    assert (created["actor"]["id"], archived["actor"], deleted["actor"]) == (ANN, None, None)


def test_an_import_keeps_its_author_and_date(pg, project, public_edition, webhook, receiver):
    origin = {"created_by": BOB, "created_at": "2019-03-04T05:06:07Z"}
    public_edition()
    with running(project) as (call, output):
        issue = call(ANN, "v1/issues", **origin)
        call(ANN, "v1/comments", issue=issue, **origin)
        call(ANN, "v1/links", issue=issue, **origin)
        wait_until(lambda: len(re.findall(r"found \d", output())) == 3)
        assert re.findall(r"found \d", output()) == ["found 1"] * 3
    for body in (request.json for request in receiver.wait(2)):
        assert (body["action"], {key: body["data"][key] for key in origin}) == ("created", origin)
        assert body["activity"]["actor"]["id"] == ANN
    assert pg.execute("SELECT event_type, payload #>> '{data,created_by_id}' FROM outbox.event ORDER BY id") == [
        ("workitem.created", BOB), ("workitem.comment.created", BOB), ("workitem.link.created", BOB)]


def test_the_two_apis_name_a_field_differently(project, public_edition, webhook, receiver):
    public_edition()
    with running(project) as (call, _):
        issue = call(ANN, "create", name="n", assignees=[])
        call(ANN, "v1/assign", issue_id=issue, assignee_id=BOB)
        call(ANN, "assign", issue=issue, assignees=[CY])
    assert [request.json["activity"]["field"] for request in receiver.wait(3)] == [None, "assignees", "assignee_ids"]


def test_the_sql_alone_chooses_the_sender_and_the_log(pg, project, public_edition, webhook, receiver):
    pg.execute("INSERT INTO workspaces VALUES (%s, 'acme')", (WORKSPACE,))
    logs = f"acme/webhook-logs/{webhook}"
    with running(project) as (call, output):
        call(ANN, "create", name="before", assignees=[])
        assert call(ANN, logs) == []
        public_edition()
        call(ANN, "create", name="between", assignees=[None])       # the application ignores the IntegrityError
        wait_until(lambda: call(ANN, logs) == [{"response_status": "200"}])
        with pytest.raises(HTTPError, match="403") as refused:
            call("", logs)
        assert json.load(refused.value) == []
        plane_guide.follow(pg, "Go back")
        call(ANN, "create", name="after", assignees=[])
        wait_until(lambda: output().count("touched 1") == 3)
        assert re.findall(r"the old sender sent (\w+)", output()) == ["before", "after"]
    assert [request.json["data"]["name"] for request in receiver.requests] == ["between"]


def test_a_plane_that_lacks_a_wrapped_method_does_not_start(project):
    views = project.directory / "plane/api/views.py"
    views.write_text(views.read_text(encoding="utf-8").replace("class IssueLink", "class Link"), encoding="utf-8")
    with pytest.raises(RuntimeError, match="This version of Plane has no plane.api.views.IssueLinkListCreateAPIEndpoint.post"):
        project.manage("check")


def test_each_action_makes_one_event_per_entity_with_its_user(pg, project, webhook, receiver):
    def act(user, action, expected, **data):
        last = pg.value("SELECT coalesce(max(id), 0) FROM outbox.event")
        answer = call(user, action, **data)
        wanted.extend(expected)
        wait_until(lambda: len(events(pg, last)) >= len(expected))
        return answer

    wanted = []
    pg.execute("UPDATE webhooks SET issue_comment = false")
    for step in 1, 3, 4, 5:
        plane_guide.take(pg, step)
    with running(project) as (call, output):
        issue = act(ANN, "create", [("workitem.created", ANN, "USER")], name="first", assignees=[ANN])
        act(BOB, "assign", [("workitem.updated", BOB, "USER")], issue=issue, assignees=[ANN, CY])
        act(CY, "assign", [("workitem.updated", CY, "USER")], issue=issue, assignees=[])
        act(CY, "comment", [("workitem.comment.created", CY, "USER")], issue=issue)
        act(BOB, "delete", [("workitem.deleted", BOB, "USER"), ("workitem.comment.deleted", BOB, "USER")], issue=issue)
        act(BOB, "create", [("workitem.created", BOB, "USER"), *[("workitem.updated", None, "SYSTEM.AUTOMATION")] * 2],
            name="auto", assignees=[])
        created, assigned, unassigned = [request.json for request in receiver.wait(7) if request.json["data"]["id"] == issue][:3]
        assert [[user["display_name"] for user in body["data"]["assignees"]] for body in (created, assigned, unassigned)] == [
            ["ann"], ["ann", "cy"], []]
        assert (assigned["activity"]["old_value"], assigned["activity"]["actor"]["display_name"]) == ([ANN], "bob")

        receiver.answer = lambda request: 410
        act(ANN, "create", [("workitem.created", ANN, "USER")], name="last", assignees=[])
        wait_until(lambda: f'email ["{webhook}", "{ANN}", "https://plane.example", ' in output())
        wait_until(lambda: output().count("touched 1") == 7)
    assert events(pg) == wanted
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


@pytest.mark.long
@pytest.mark.parametrize("settings", [{"shared_preload_libraries": ""}], ids=["stock server"])
@pytest.mark.parametrize("has_reader", [True, False])
def test_the_guide_for_a_managed_database(pg, project, make_server, broker, capfd, has_reader):
    def follow(title, block=0, server=pg, user="plane"):
        script = plane_guide.commands(plane_guide.MANAGED, title)[block].replace("docker exec -u postgres outbox ", "")
        return plane_guide.run(server, script, user, {name: SOURCE / name for name in ("demo", "sql")},
                               typed=2 * f"{sql_edition.FILE_VARIABLES['RELAY_PASSWORD']}\n",
                               SOURCE=f"{pg.dsn(user='plane')} sslmode=verify-full sslrootcert={authority.ca_file}")

    def start_second_server(trusted):
        (text,) = examples(plane_guide.MANAGED, "yaml")
        if not has_reader:
            text = text.replace("fanout\n", "fanout\n    on_unroutable: discard\n")
        file = pg.directory / "outbox.yaml"
        file.write_text(text.replace("db.example.com/plane", f"127.0.0.1:{pg.port}/postgres")
                        .replace("/etc/db-ca.pem", str(trusted.ca_file)), encoding="utf-8")
        second = make_server(outbox_relay__amqp_url=broker.url())
        second.wrapper = ["env", f"HOME={second.directory}"]        # libpq looks there for a client certificate
        return sql_edition.start_from_file(second, file)

    authority = Authority(pg.directory / "provider")
    certificate = authority.issue("source", "IP:127.0.0.1")
    pg.set(ssl="on", ssl_cert_file=certificate.cert_file, ssl_key_file=certificate.key_file)
    pg.require_password("relay")
    pg.restart()
    pg.execute("ALTER ROLE plane CREATEROLE; ALTER DATABASE postgres OWNER TO plane")
    with running(project) as (call, output):
        call(ANN, "create", name="before", assignees=[])
        wait_until(lambda: "touched 1" in output())
        follow("2. ")
        follow("3. ")
        call(ANN, "create", name="auto", assignees=[BOB])
        with pytest.raises(CalledProcessError):
            start_second_server(Authority(pg.directory / "stranger"))
        assert "certificate verify failed" in capfd.readouterr().err
        second = start_second_server(authority)
        if has_reader:
            follow("4. ", 1, second, "postgres")
            wait_until(lambda: broker.depth("my_consumer") == 3)
        wait_until(lambda: len(events(second)) == 3 and second.value("SELECT sum(backlog + parked) FROM outbox.stats()") == 0)
    assert events(second) == [("workitem.created", ANN, "USER"), *[("workitem.updated", None, "SYSTEM.AUTOMATION")] * 2]
    assert pg.execute("SELECT name FROM issues ORDER BY 1") == [("auto!!",), ("before",)]
    for server in pg, second:
        wait_until(lambda server=server: server.value("SELECT status FROM outbox.health()") == "ok")

    follow("Go back")
    pg.execute("INSERT INTO issues (name) VALUES ('old again')")
    assert pg.execute("SELECT event_type FROM outbox") == [("old.created",)] * 2
    assert pg.execute("SELECT target FROM outbox.rules") == []
