"""The initiator of a Django write reaches the shards of a real Citus cluster."""

import json

import pytest

from harness import citus, processes

pytestmark = [citus.needed, pytest.mark.citus, pytest.mark.long]

PROGRAM = """
import django
from django.conf import settings
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}},
                   INSTALLED_APPS=["outbox_relay.django"])
django.setup()
from django.db import connection, transaction
from outbox_relay.django import initiator
from outbox_relay.django.context import Inherited, current_source

def insert(first):
    connection.cursor().execute("INSERT INTO t SELECT generate_series(%s, %s + 9)", [first, first])

with initiator("ann"):
    insert(10)
with transaction.atomic():
    with initiator("bob"):
        insert(20)
    insert(30)
current_source.set(lambda: Inherited("task", "USER"))
insert(40)
"""


@pytest.mark.parametrize("driver", ["psycopg2", "psycopg3"])
def test_the_initiator_reaches_the_shards(make_server, python, install, wheel):
    cluster = citus.Cluster(make_server).install()
    pg = cluster.coordinator
    pg.execute("CREATE TABLE t (id int PRIMARY KEY)")
    pg.execute("SELECT create_distributed_table('t', 'id')")
    pg.execute("SELECT outbox.track('t', %s)", (json.dumps({"initiator_id_setting": "outbox.initiator_id"}),))
    processes.run([str(python), "-c", PROGRAM],
                  env=processes.environment(**pg.client_variables(user="postgres"), PYTHONPATH=str(install(wheel))))
    assert {*cluster.events("entity_id::int / 10, coalesce(initiator_id, '')")} == {(1, "ann"), (2, "bob"), (3, ""), (4, "task")}
    assert not any("WARNING" in worker.log_text() for worker in cluster.workers)
