"""The programs in examples/ run as the docs describe."""

import shutil
import subprocess
import sys

import pytest

from harness import build, node, processes
from harness.celery_worker import CeleryWorker
from harness.pages import blocks, section
from harness.waiting import wait_until

EXAMPLES = build.SOURCE / "examples"


def test_the_django_project_runs_its_task_and_its_tests_publish_nothing(make_server, broker):
    def manage(*arguments):
        environment = processes.environment(PGHOST="127.0.0.1", PGPORT=str(pg.port))
        return processes.run([sys.executable, "manage.py", *arguments], timeout=180, cwd=project, env=environment).stdout

    pg = make_server(outbox_relay__amqp_url=broker.url()).start()
    project = shutil.copytree(EXAMPLES / "django", pg.directory / "project")
    pg.psql("-f", str(project / "setup.sql"))
    worker = CeleryWorker(pg.directory / "celery", broker, f"import sys; sys.path += ['{project}']; from tracker.tasks import app")
    try:
        manage("migrate")
        assert "Ran 2 tests" in manage("test", "--keepdb")
        pg.execute("INSERT INTO tracker_issue VALUES (0, 'from a test', '', now())", dbname="test_tracker")
        worker.wait_ready()
        manage("shell", "-c", "from tracker.models import Issue; Issue.objects.create(title='real')")
        wait_until(lambda: "issue.created: real" in worker.log.read_text(encoding="utf-8"))
    finally:
        worker.close()
        broker.delete(queues=["celery"])
    assert worker.log.read_text(encoding="utf-8").count("issue.created") == 1
    assert pg.execute("SELECT * FROM outbox.stats()", dbname="test_tracker") == []


@pytest.mark.parametrize("script", sorted(path.name for path in (EXAMPLES / "consumers").glob("with_*")))
def test_a_consumer_reads_a_declared_queue(stage, script):
    event_id = stage.pg.value("SELECT outbox.emit('t', '{}'), outbox.declare_queue('default', 'work')")
    command = ["timeout", "60", "node" if script.endswith(".js") else sys.executable, EXAMPLES / "consumers" / script]
    with subprocess.Popen([*command, stage.broker.url(), "work"], stdout=subprocess.PIPE, text=True, env=node.environment()) as run:
        line = run.stdout.readline()
        run.terminate()
    stage.broker.delete(queues=["work", "work.dlq"], exchanges=["work.dlx"])
    assert line == f"{event_id} t\n"


@pytest.mark.filterwarnings("ignore")
def test_the_alembic_filter_keeps_autogenerate_from_dropping_our_tables(brokerless):
    from alembic.autogenerate import compare_metadata
    from alembic.migration import MigrationContext
    from sqlalchemy import MetaData, create_engine

    hook = {}
    exec(blocks(section("how-to/frameworks.md", "## Alembic"))[0][1], {}, hook)
    with create_engine(f"postgresql://postgres@127.0.0.1:{brokerless.port}/postgres").connect() as connection:
        proposals = [compare_metadata(MigrationContext.configure(connection, opts={"include_schemas": True, **more}), MetaData())
                     for more in ({}, hook)]
    assert proposals[0] and not proposals[1]
