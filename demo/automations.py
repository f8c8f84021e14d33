"""The demo's automation path: an inbox filters and deduplicates, and a Celery worker runs the task."""

from collections import Counter
from pathlib import Path

from harness.broker import Broker
from harness.celery_worker import CeleryWorker
from harness.postgres import Postgres
from harness.waiting import wait_until

HERE = Path(__file__).resolve().parent
WANTED = "SELECT event_id::text FROM outbox.event WHERE event_type LIKE 'workitem.%' AND initiator_type = 'USER'"
RESEND = """SELECT outbox.create_relay('again', '{"start": "beginning", "event_types": "workitem.*",
                                                  "exchange": "", "routing_key": "plane.event_stream.automations"}')"""


def start_worker(directory: Path, broker: Broker) -> CeleryWorker:
    return CeleryWorker(directory / "celery", broker, (HERE / "tasks.py").read_text(encoding="utf-8"))


def show(pg: Postgres, worker: CeleryWorker) -> bool:
    """Sends the work items' events a second time. True if each wanted event has run the task once."""
    wanted = sorted(event_id for (event_id,) in pg.execute(WANTED))
    pg.execute(RESEND)
    wait_until(lambda: pg.value("SELECT duplicates FROM outbox.inbox_stats()") >= len(wanted), what="the duplicates arrive")
    pg.execute("SELECT outbox.drop_relay('again')")
    events = worker.wait_calls(len(wanted))
    counts = pg.execute("SELECT received, filtered, duplicates, handled FROM outbox.inbox_stats()")[0]
    print("  the inbox received {} messages: {} filtered out, {} duplicates, {} handled".format(*counts))
    for event_type, count in Counter(event["event_type"] for event in events).items():
        print(f"  Celery ran execute_automation_task for {count} x {event_type}")
    return sorted(event["event_id"] for event in events) == wanted
