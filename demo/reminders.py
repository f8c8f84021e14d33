"""The demo's consumer, which needs no broker: it schedules a reminder for each urgent issue, and then receives it."""

import queue
import threading
from typing import Any

import psycopg

from harness.postgres import Postgres
from outbox_relay.consumer import Consumer, Event
from story import PLACE, TODO

SETUP = """
    CREATE ROLE notifier LOGIN;
    SELECT outbox.grant_access('notifier', 'application');
    SELECT outbox.create_relay('reminders', '{"consumer": "notifier", "initiator_types": "USER",
                                              "event_types": ["workitem.*", "epic.*", "reminder.due"]}');
    SELECT outbox.schedule('review', now() + interval '1 week', 'reminder.due', '"Review the sprint"')"""
REMIND = "SELECT outbox.schedule(%s, clock_timestamp() + interval '2 s', 'reminder.due', to_jsonb(%s::text))"
URGENT_ISSUE = f"""
    INSERT INTO issues (workspace_id, project_id, state_id, name, priority, sequence_id)
        VALUES ({PLACE}, '{TODO}', 'Checkout is down', 'urgent', 6)"""


class Reminders:
    def __init__(self, pg: Postgres) -> None:
        pg.execute(SETUP)
        self._pg = pg
        self._received: queue.SimpleQueue[object] = queue.SimpleQueue()
        self._consumer = Consumer(pg.dsn(user="notifier"), "reminders", self._handle)
        self._thread = threading.Thread(target=self._consumer.run, daemon=True)
        self._thread.start()

    def _handle(self, event: Event, connection: psycopg.Connection[Any]) -> None:
        """What it schedules or cancels commits together with the acknowledgement."""
        key = f"remind/{event.entity_id}"
        match event.payload:
            case text if event.event_type == "reminder.due":
                print(f"  the consumer received reminder.due ({text})", flush=True)
                self._received.put(text)
            case {"data": {"priority": "urgent", "name": name}} if not event.event_type.endswith(".deleted"):
                connection.execute(REMIND, (key, f"still urgent: {name}"))
                print(f"  the consumer received {event.event_type}, and scheduled a reminder in 2 s", flush=True)
            case {"data": {"priority": _}} | {"previous_attributes": {"priority": _}}:
                connection.execute("SELECT outbox.unschedule(%s)", (key,))

    def show(self) -> bool:
        print("  Ada files an urgent issue")
        self._pg.execute(URGENT_ISSUE)
        return self._received.get(timeout=60) == "still urgent: Checkout is down"

    def close(self) -> None:
        self._consumer.stop()
        self._thread.join(10)
