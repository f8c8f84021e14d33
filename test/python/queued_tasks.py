"""Concurrent requests that queue Celery tasks, with real servers: gunicorn or uvicorn, PgBouncer, RabbitMQ and a worker."""

import json
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

import pytest

from harness import processes
from harness.pgbouncer import pgbouncer
from harness.waiting import wait_until

REQUESTS = 200
CLIENTS = 4

# Arguments, the output that shows readiness, and CONN_MAX_AGE. Both servers handle several users at once in one process.
SERVERS = {
    "gunicorn": ("--threads=4 --no-control-socket --bind=127.0.0.1:{} shop.servers:wsgi", "Booting worker", "600"),
    "uvicorn": ("--host=127.0.0.1 --port={} --lifespan=off shop.servers:asgi", "Uvicorn running", "0"),
}


@pytest.mark.parametrize(("server", "driver"), [("gunicorn", "psycopg2"),
                                                pytest.param("uvicorn", "psycopg3", marks=pytest.mark.long)])
def test_no_task_misses_its_row_and_no_request_inherits_a_user(make_server, broker, make_project, server, note):
    def post(number):
        """Takes turns with a session, a token of Django REST framework, and no user."""
        user = users[number // 3 % len(users)]
        path, headers, initiator = [("queue", {"Cookie": f"sessionid={user['session']}"}, user["id"]),
                                    ("api/queue", {"Authorization": f"Token {user['token']}"}, user["id"]),
                                    ("queue", {}, None)][number % 3]
        urlopen(Request(f"http://127.0.0.1:{port}/{path}/item-{number}", b"", headers), timeout=60).close()
        return f"item-{number}", initiator

    def initiators(event_type):
        return dict(pg.execute("SELECT payload #>> '{data,name}', initiator_id FROM outbox.event WHERE event_type = %s",
                               (event_type,), "tracker"))

    arguments, ready, max_age = SERVERS[server]
    pg = make_server(outbox_relay__databases="none").start()
    port = processes.free_port()
    results = pg.directory / "results"
    results.mkdir()
    processes.own(results)
    project = make_project(pg, CELERY_BROKER_URL=broker.url(), CONN_MAX_AGE=max_age, TASK_RESULTS=str(results))
    project.manage("migrate")
    users = json.loads(project.manage("shell", "-v0", "-c", "from shop.users import print_credentials; print_credentials(7)"))
    try:
        with pgbouncer(pg, "tracker", pool_size=CLIENTS + 1) as pooled_port:
            project.variables["PGPORT"] = str(pooled_port)
            with (project.celery_worker("shop.tasks"), project.running(server, *arguments.format(port).split(), ready=ready),
                  ThreadPoolExecutor(CLIENTS) as clients):
                expected = dict(clients.map(post, range(REQUESTS)))
    finally:
        broker.delete(queues=["celery"])

    created, updated = initiators("item.created"), initiators("item.updated")
    missed = REQUESTS - sum(file.read_text(encoding="utf-8") == "found" for file in results.iterdir())
    wrong = sum(created.get(name, "no event") != initiator for name, initiator in expected.items())
    note(f"{missed} of {REQUESTS} tasks missed their row, and {wrong} of {REQUESTS} requests named a wrong user")
    assert (missed, wrong) == (0, 0)
    assert updated == expected


QUEUE_TASKS = """
from outbox_relay.django import initiator
from shop.tasks import create, mix_initiators
with initiator(7, "SYSTEM.IMPORT"):
    create.delay("parent", then="child")
    (create.si("first") | create.si("second")).delay()
    create.delay("retried", retry=True)
    create.apply(["eager"])
    mix_initiators.delay()
    create.delay("failing")
create.delay("anonymous")
"""


@pytest.mark.parametrize("protocol", [pytest.param(1, marks=pytest.mark.long), 2])
def test_the_initiator_reaches_every_task_that_follows_and_no_other(make_server, broker, make_project, protocol):
    pg = make_server(outbox_relay__databases="none").start()
    project = make_project(pg, CELERY_BROKER_URL=broker.url(), TASK_PROTOCOL=str(protocol))
    project.manage("migrate")
    try:
        with project.celery_worker("shop.tasks"):
            project.manage("shell", "-c", QUEUE_TASKS)
            wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event", dbname="tracker") == 12)
    finally:
        broker.delete(queues=["celery"])
    found = pg.execute("SELECT payload #>> '{data,name}', concat(initiator_id, ' ', initiator_type) FROM outbox.event",
                       dbname="tracker")
    assert dict(found) == {"anonymous": " USER", "with its setting": "7 SYSTEM.OWN", "in its block": "8 USER", **dict.fromkeys(
        ["parent", "child", "first", "second", "retried", "eager", "failing", "before its setting", "after its block"],
        "7 SYSTEM.IMPORT")}
