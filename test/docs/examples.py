"""The programs in examples/ run as the docs describe."""

import subprocess
import sys

import psycopg
import pytest

from harness import build, node
from harness.pages import blocks, section

EXAMPLES = build.SOURCE / "examples"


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
    exec(blocks(section("how-to/frameworks.md", "## Alembic"))[-1][1], {}, hook)
    with create_engine(f"postgresql://postgres@127.0.0.1:{brokerless.port}/postgres").connect() as connection:
        proposals = [compare_metadata(MigrationContext.configure(connection, opts={"include_schemas": True, **more}), MetaData())
                     for more in ({}, hook)]
    assert proposals[0] and not proposals[1]


def test_the_prisma_migration_skips_only_the_shadow_database(brokerless):
    def migrate(dbname):
        brokerless.execute('CREATE TABLE "Issue" (id int PRIMARY KEY)', dbname=dbname)
        brokerless.execute(migration, dbname=dbname)

    ((_, migration),) = blocks(section("how-to/frameworks.md", "## Prisma"))
    shadow = "prisma_migrate_shadow_db_0b6f2f0e-5c1d-4a7b-9f3e-2d8c7a1b4e60"
    brokerless.execute(f'CREATE DATABASE "{shadow}"')
    brokerless.execute("CREATE DATABASE without_extension")
    migrate(shadow)
    migrate("postgres")
    assert brokerless.execute("SELECT target::text, rule ->> 'entity' FROM outbox.rules") == [('"Issue"', "issue")]
    with pytest.raises(psycopg.errors.InvalidSchemaName):
        migrate("without_extension")
