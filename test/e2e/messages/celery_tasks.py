"""A stock Celery worker runs the tasks that a relay publishes."""

import json

import psycopg
import pytest

from harness.celery_worker import CeleryWorker
from harness.parked import alter, wait_parked

TASKS = """
import json, os, celery
app = celery.Celery()

def record(self, *args, **kwargs):
    with open(os.environ["TASK_LOG"], "a") as log:
        print(json.dumps({"task": self.name, "id": self.request.id, "args": args, "kwargs": kwargs,
                          "headers": self.request.get("outbox-headers")}), file=log)

for name in "app.paid", "app.shipped", "app.other":
    app.task(bind=True, name=name)(record)
"""
OPTIONS = {"body": "celery", "task": "app.{event_type}"}
CELERY_HEADERS = {"task": "app.other", "id": "", "eta": "soon", "expires": 1, "timelimit": 1, "compression": "x", "retries": "x"}


@pytest.mark.server(bound=False)
@pytest.mark.core
def test_a_worker_runs_the_named_task_whatever_the_headers_say(stage):
    alter(stage, json.dumps(OPTIONS))
    paid = stage.pg.value("""SELECT outbox.emit('paid', '{"to": "Zoë"}', headers => %s)::text""", (json.dumps(CELERY_HEADERS),))
    wait_parked(stage, 1)       # the worker has not declared its queue yet, so this task is a retry
    worker = CeleryWorker(stage.pg.directory / "celery", stage.broker, TASKS)
    try:
        worker.wait_ready()
        stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
        worker.wait_calls(1)
        alter(stage, '{"task_keyword": "body"}')
        shipped = stage.pg.value("SELECT outbox.emit('shipped', '[]')::text")
        first, second = worker.wait_calls(2)
    finally:
        worker.close()
        stage.broker.delete(queues=["celery"])
    assert (first["task"], first["id"], first["kwargs"]) == ("app.paid", paid, {})
    assert [(event["event_id"], event["payload"]) for event in first["args"]] == [(paid, {"to": "Zoë"})]
    assert json.loads(first["headers"]) == CELERY_HEADERS
    assert (second["task"], second["id"], second["args"]) == ("app.shipped", shipped, [])
    assert second["kwargs"]["body"]["event_id"] == shipped


def test_options_that_could_make_a_malformed_task_are_refused(start_installed):
    pg = start_installed()
    for change, message in [({"task": None}, "needs option"), ({"task": ""}, "empty"), ({"task": "{entity_type}"}, "empty"),
                            ({"task": "app.{headers.task}"}, "headers"), ({"body": "batch"}, "need body"),
                            ({"task_keyword": 'a"b'}, "invalid value"), ({"task_keyword": ""}, "invalid value")]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=message):
            pg.execute("SELECT outbox.create_relay('tasks', %s)", (json.dumps(OPTIONS | change),))
