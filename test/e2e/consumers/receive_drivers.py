"""Queries that show a client only a part of its batch, through four drivers, while events are being written."""

import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from harness import build, java, node
from harness.clients import create_relay, wait_lanes
from harness.waiting import wait_until

pytestmark = pytest.mark.long

PROGRAMS = build.SOURCE / "test/drivers"
SCHEMA = """
    CREATE TABLE orders (id int PRIMARY KEY, n int);
    SELECT outbox.track('orders');
    CREATE TABLE handled (place serial, event_id uuid);
    CREATE SEQUENCE batches;
    CREATE FUNCTION handle(ids uuid[]) RETURNS uuid[] LANGUAGE sql
        AS $$ SELECT nextval('batches'); INSERT INTO handled (event_id) SELECT unnest(ids); SELECT ids $$"""
RECEIVE = "SELECT e.event_id FROM outbox.receive('c', wait => '1 s') AS e"
JOIN = f"{RECEIVE} JOIN orders AS o ON o.id = e.entity_id::int"
FORMS = {"plain": (RECEIVE, "all"), "join": (JOIN, "all"), "LIMIT": (f"{RECEIVE} LIMIT 5", "all"),
         "cursor": (RECEIVE, "cursor"), "row limit": (RECEIVE, "row limit")}
ACKNOWLEDGE = "SELECT outbox.ack_events('c', handle($1))"
ORDERS, VERSIONS = 250, 4


@pytest.fixture
def pg(brokerless):
    create_relay(brokerless)
    brokerless.execute(SCHEMA)
    return brokerless


@pytest.fixture(params=["psycopg", "asyncpg", "JDBC", "node-postgres"])
def driver(request):
    return request.param


@pytest.fixture
def client(pg, driver, tmp_path):
    @contextmanager
    def run(*arguments):
        command = ([*java.command(tmp_path), "Receive", java.url(pg, "postgres")] if driver == "JDBC"
                   else ["node", PROGRAMS / "receive.js"] if driver == "node-postgres"
                   else [sys.executable, PROGRAMS / "receive.py", driver])
        with subprocess.Popen([*command, *arguments], env=node.environment() | pg.client_variables(user="postgres")) as process:
            try:
                wait_until(lambda: pg.value("SELECT last_value > 1 FROM batches"), 60)
                yield
                assert process.poll() is None
            finally:
                process.kill()

    return run


def write_orders(pg, last_statement=""):
    for first in range(1, ORDERS, 5):
        pg.execute(f"INSERT INTO orders SELECT generate_series({first}, {first + 4}), 1;"
                   + f"UPDATE orders SET n = n + 1 WHERE id >= {first};" * (VERSIONS - 1) + last_statement)
        time.sleep(0.02)


def versions(pg):
    return dict(pg.execute("SELECT entity_id::int, array_agg((payload #>> '{data,n}')::int ORDER BY place)"
                           "  FROM handled JOIN outbox.event USING (event_id) GROUP BY 1"))


@pytest.mark.parametrize("form", FORMS)
def test_named_events_are_handled_once_and_in_order(pg, client, form):
    with client(*FORMS[form], ACKNOWLEDGE):
        write_orders(pg)
        wait_lanes(pg, f"confirmed = {ORDERS * VERSIONS}")
    assert versions(pg) == {key: [*range(1, VERSIONS + 1)] for key in range(1, ORDERS + 1)}
    assert pg.value("SELECT refused FROM outbox.stats()") == 0


@pytest.mark.parametrize("query", [JOIN, f"{RECEIVE} WHERE mod(entity_id::int, 10) > 0"], ids=["deleted row", "WHERE"])
def test_events_that_are_always_hidden_are_parked_and_reported(pg, client, query):
    with client(query, "all", ACKNOWLEDGE):
        write_orders(pg, "DELETE FROM orders WHERE mod(id, 10) = 0")
        wait_lanes(pg, "confirmed = 900 AND parked = 125 AND backlog = 0")
    assert versions(pg) == {key: [*range(1, VERSIONS + 1)] for key in range(1, ORDERS + 1) if key % 10}
    assert "left it out" in pg.value("SELECT reasons::text FROM outbox.health('0')")
    assert "keeps leaving out" in pg.log_text()
