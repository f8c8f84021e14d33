"""The programs in examples/ run as the docs describe."""

import subprocess
import sys
from contextlib import contextmanager

import psycopg
import pytest

from harness import build, node
from harness.pages import blocks, examples, section
from harness.waiting import wait_until

EXAMPLES = build.SOURCE / "examples"
CONSUMERS = sorted(path.name for path in (EXAMPLES / "consumers").glob("with_*"))
# What makes the example's handler fail for one type of event.
FAULTS = {".js": ("  console.log(", '  if (event.event_type === "bad") throw new Error("bad");\n'),
          ".py": ("    print(", '    assert event["event_type"] != "bad"\n')}


@pytest.fixture
def work(stage):
    yield "work"
    stage.broker.delete(queues=["work", "work.dlq"], exchanges=["work.dlx"])


@contextmanager
def consuming(stage, script):
    """Runs the example with a handler that fails for the type "bad". Yields a function that returns its next event's ID."""
    copy = stage.pg.directory / script
    line, fault = FAULTS[copy.suffix]
    copy.write_text((EXAMPLES / "consumers" / script).read_text().replace(line, fault + line))
    command = ["timeout", "60", "node" if copy.suffix == ".js" else sys.executable, copy, stage.broker.url(), "work"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=node.environment()) as run:
        try:
            yield lambda: run.stdout.readline().partition(" ")[0]
        finally:
            run.terminate()


def emit(pg, count, event_type="t"):
    return [row[0] for row in pg.execute("SELECT outbox.emit(%s, '{}')::text FROM generate_series(1, %s)", (event_type, count))]


@pytest.mark.parametrize("script", CONSUMERS)
def test_a_consumer_rejects_only_the_event_that_fails_and_health_reports_it(stage, work, script):
    pg = stage.pg
    pg.execute(examples("../README.md")[1].replace("'events'", "'work'"))
    emit(pg, 1, "bad")
    good = emit(pg, 99)
    with consuming(stage, script) as next_id:
        assert sorted(next_id() for _ in good) == sorted(good)
        wait_until(lambda: pg.execute("SELECT * FROM outbox.health()") == [
            ("degraded", ['relay default: dead letters in broker: 1 in queue "work.dlq"'])], 20)


@pytest.mark.parametrize("script", [CONSUMERS[0], *(pytest.param(each, marks=pytest.mark.long) for each in CONSUMERS[1:])])
def test_the_steps_to_enlarge_a_full_queue_lose_nothing(stage, work, script):
    """The stage's own queue takes every event, so the broker would confirm those that the missing queue does not get."""
    pg = stage.pg
    steps = section("how-to/relays.md", "## Change a queue").replace("\n   ", "\n")
    pause, resume = (sql.replace("billing", work) for _, sql in blocks(steps))
    pg.execute("""SELECT outbox.declare_queue('default', 'work', '{"max_length": 10}')""")
    sent, received = [], set()
    wait_until(lambda: sent.extend(emit(pg, 10, "order.paid")) or pg.value("SELECT refused > 0 FROM outbox.stats()"))
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as refused:
        pg.execute(resume)
    assert refused.value.diag.message_hint.endswith(
        "pause each relay that publishes to it, let it empty, delete it, declare it, and resume.")
    pg.execute(pause)
    stage.wait_state("paused")
    sent += emit(pg, 50, "order.paid")
    waiting = stage.broker.depth(work)
    with consuming(stage, script) as next_id:
        received |= {next_id() for _ in range(waiting)}
        wait_until(lambda: f"{work}\t0" in stage.broker.ctl("list_queues", "name", "messages").splitlines())
    stage.broker.delete(queues=[work])
    sent += emit(pg, 50, "order.paid")
    pg.execute(resume)
    with consuming(stage, script) as next_id:
        while received != set(sent):
            received.add(event_id := next_id())
            assert event_id, f"{len(set(sent) - received)} events are missing"
    wait_until(lambda: pg.value("SELECT status FROM outbox.health()") == "ok")


@pytest.mark.filterwarnings("ignore")
def test_the_alembic_filter_keeps_autogenerate_from_dropping_our_tables(brokerless):
    from alembic.autogenerate import compare_metadata
    from alembic.migration import MigrationContext
    from sqlalchemy import MetaData, create_engine

    hook = {}
    exec(blocks(section("how-to/frameworks.md", "## Alembic"))[-1][1], {}, hook)
    with create_engine(f"postgresql://postgres@127.0.0.1:{brokerless.port}/postgres").connect() as connection:
        proposals = [compare_metadata(MigrationContext.configure(connection, opts={"include_schemas": True, **more}), MetaData())
                     for more in ({}, hook)]
    assert proposals[0] and not proposals[1]


def test_the_prisma_migration_skips_only_the_shadow_database(brokerless):
    def migrate(dbname):
        brokerless.execute('CREATE TABLE "Issue" (id int PRIMARY KEY)', dbname=dbname)
        brokerless.execute(migration, dbname=dbname)

    _, migration = blocks(section("how-to/frameworks.md", "## Prisma"))[0]
    shadow = "prisma_migrate_shadow_db_0b6f2f0e-5c1d-4a7b-9f3e-2d8c7a1b4e60"
    brokerless.execute(f'CREATE DATABASE "{shadow}"')
    brokerless.execute("CREATE DATABASE without_extension")
    migrate(shadow)
    migrate("postgres")
    assert brokerless.execute("SELECT target::text, rule ->> 'entity' FROM outbox.rules") == [('"Issue"', "issue")]
    with pytest.raises(psycopg.errors.InvalidSchemaName):
        migrate("without_extension")
