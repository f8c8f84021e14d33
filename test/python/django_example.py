"""examples/django and the Django section of the manual, with the package installed as the manual says."""

import re
import shutil
import subprocess
import zipfile
from itertools import islice

import pytest

from harness import build, sql_edition
from harness.django_project import DjangoProject
from harness.pages import blocks, section
from harness.waiting import wait_until

EXAMPLE = build.SOURCE / "examples" / "django"

POST_AS_USER_42 = """
from django.contrib.auth.models import User
from django.test import Client
client = Client(SERVER_NAME="localhost")
client.force_login(User.objects.create(pk=42, username="ann"))
client.post("/issues/", {"title": "real"})
"""


@pytest.fixture
def git_url(tmp_path):
    """The manual's requirement, for a repository with the working tree's files. The checkout may have no history."""
    shutil.copytree(build.SOURCE / "python", tmp_path / "python", symlinks=True)
    shutil.copy(build.SOURCE / "LICENSE", tmp_path)
    for command in ("init -q", "add .", "-c user.name=test -c user.email=test@example.com commit -qm test"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, check=True)
    (requirement,) = re.findall(r"pip install '(.*REPOSITORY_URL.*)'", section("how-to/frameworks.md", "## Django"))
    return requirement.replace("REPOSITORY_URL", tmp_path.as_uri())


@pytest.mark.core
def test_the_wheel_has_the_extensions_version_the_licence_and_every_file(wheel):
    (version,) = re.findall(r"default_version = '(.+)'", (build.SOURCE / "outbox_relay.control").read_text(encoding="utf-8"))
    source = build.SOURCE / "python" / "src"
    files = {str(path.relative_to(source)) for path in source.rglob("*") if path.is_file() and path.suffix != ".pyc"}
    with zipfile.ZipFile(wheel) as archive:
        assert {"outbox_relay/py.typed", *files} <= set(archive.namelist())
        assert archive.read(f"outbox_relay-{version}.0.dist-info/licenses/LICENSE") == (build.SOURCE / "LICENSE").read_bytes()


@pytest.mark.parametrize(("origin", "driver"), [("wheel", "psycopg3"), ("git_url", "psycopg2")])
def test_the_example_delivers_an_event_with_its_user(request, make_server, broker, python, install, origin, note):
    pg = make_server(outbox_relay__amqp_url=broker.url()).start()
    project = DjangoProject(EXAMPLE, pg, python, install(request.getfixturevalue(origin)), CELERY_BROKER_URL=broker.url(),
                            TEST_TEMPLATE="tracker_template")
    try:
        with project.celery_worker("tracker.tasks") as output:
            project.manage("migrate")
            assert "Ran 2 tests" in project.manage("test", "--keepdb")
            pg.execute("INSERT INTO tracker_issue VALUES (0, 'from a test', '', now())", dbname="test_tracker")
            project.manage("shell", "-c", POST_AS_USER_42)
            wait_until(lambda: "issue.created: real" in output(), what="the task has run")
    finally:
        broker.delete(queues=["celery"])
    delivered = re.findall(r"issue\.created.*", output())
    note(*delivered[-1:])
    assert delivered == ["issue.created: real, by user 42"]
    assert pg.execute("SELECT * FROM outbox.stats()", dbname="test_tracker") == []


def test_the_manuals_python_runs_in_the_example(make_server, python, install, wheel):
    migration, *snippets = (code for language, code in blocks(section("how-to/frameworks.md", "## Django")) if language == "python")
    pg = make_server(outbox_relay__databases="none").start()
    project = DjangoProject(EXAMPLE, pg, python, install(wheel))
    (project.directory / "tracker/migrations/0003_manual.py").write_text(f"""{migration}
from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("tracker", "0002_rename_and_drop")]
    operations = operations
""", encoding="utf-8")
    project.manage("migrate")
    project.manage("shell", "-c", "\n".join(["from django.contrib.auth.models import User; from tracker.models import Issue",
                                            "user = User(pk=42)", *snippets]))
    assert pg.execute("SELECT event_type, initiator_id, initiator_type, payload -> 'data' FROM outbox.event ORDER BY id",
                      dbname="tracker") == [("issue.created", "42", "SYSTEM.IMPORT", {"id": 1, "title": "Login fails"}),
                                            ("import.finished", "42", "SYSTEM.IMPORT", None),
                                            ("issue.created", None, "USER", {"id": 2, "title": "Login fails"})]


UNTRACK = """
from django.db import migrations
from outbox_relay.django.operations import Untrack
class Migration(migrations.Migration):
    dependencies = [("tracker", "0002_rename_and_drop")]
    operations = [Untrack("Issue")]
"""
EMIT_AS_USER_7 = """
from outbox_relay.django import emit, initiator
with initiator(7, "SYSTEM.IMPORT"):
    emit("import.finished", {}, headers={"tenant": "blue"})
"""


@pytest.mark.parametrize("driver", ["psycopg3", pytest.param("psycopg2", marks=pytest.mark.long)])
def test_the_example_runs_on_a_stock_server_and_a_second_one_delivers(make_server, stage, python, install, wheel, note):
    stock = sql_edition.stock_server(make_server)
    stock.execute("CREATE ROLE tracker LOGIN CREATEDB")
    stock.psql("-c", "CREATE DATABASE tracker", user="tracker")
    project = DjangoProject(EXAMPLE, stock, python, install(wheel), with_extension=False)
    assert "Ran 2 tests" in project.manage("test")
    (project.directory / "tracker/migrations/0003_untrack.py").write_text(UNTRACK, encoding="utf-8")
    assert "installed the SQL edition" in project.manage("migrate")
    assert stock.execute("SELECT * FROM outbox.rules", dbname="tracker") == []
    project.manage("migrate", "tracker", "0002")
    project.manage("shell", "-c", POST_AS_USER_42 + EMIT_AS_USER_7)

    sql_edition.pull(stage.pg, stock, "tracker")
    with stage.broker.connect() as connection:
        deliveries = connection.channel().consume(stage.queue, auto_ack=True, inactivity_timeout=60)
        received = {method.routing_key: (properties.headers["initiator-id"], properties.headers.get("tenant"))
                    for method, properties, _ in islice(deliveries, 2)}
    note(f"RabbitMQ delivered {received}")
    assert received == {"issue.created": ("42", None), "import.finished": ("7", "blue")}
