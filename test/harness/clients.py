"""Clients of the relay `c`, whose consumer is the role `app` of handlers.SCHEMA."""

import json
import threading
from concurrent.futures import Future
from contextlib import contextmanager

from harness import handlers
from harness.dead_letters import leave_one_attempt
from harness.waiting import wait_until

RECEIVE = "SELECT entity_id, (payload ->> 'n')::int, event_id FROM outbox.receive('c', %s, %s)"


def create_relay(pg, **options):
    if not pg.execute("SELECT 1 FROM pg_roles WHERE rolname = 'app'"):
        pg.execute(handlers.SCHEMA)
    pg.execute("SELECT outbox.create_relay('c', %s)", (json.dumps({"consumer": "app"} | options),))


def alter_relay(pg, **options):
    pg.execute("SELECT outbox.alter_relay('c', %s)", (json.dumps(options),))


class Client:
    def __init__(self, session):
        self.session, self.pid, self.rows = session, session.info.backend_pid, []

    def receive(self, max_events=100, wait="30 s", clause=""):
        """Returns (key, n) for each event."""
        self.rows = self.session.execute(f"{RECEIVE} {clause}", (max_events, wait)).fetchall()
        return [row[:2] for row in self.rows]

    def finds_nothing(self):
        return self.receive(wait="0") == []

    def start_waiting(self, pg, wait="60 s", clause=""):
        """Returns the Future of receive(), once that sleeps."""
        result = Future()

        def run():
            try:
                result.set_result(self.receive(wait=wait, clause=clause))
            except Exception as error:
                result.set_exception(error)

        threading.Thread(target=run, daemon=True).start()
        wait_until(lambda: pg.value("SELECT wait_event_type FROM pg_stat_activity WHERE pid = %s", (self.pid,)) == "Extension")
        return result

    def ack_all(self):
        self.ack_events(range(len(self.rows)))

    def ack_events(self, places=(), failed=None, error=None):
        self.session.execute("SELECT outbox.ack_events('c', %s, %s, %s)",
                             ([self.rows[place][2] for place in places], None if failed is None else self.rows[failed][2], error))
        self.session.commit()

    def fail(self, place=0, error="it broke"):
        """Acknowledges the events before that one."""
        self.ack_events(range(place), place, error)

    def fail_until_dead(self, pg):
        """Fails the next event, while no other one fails. Returns its ID."""
        self.receive()
        event_id = self.rows[0][2]
        self.fail()
        leave_one_attempt(pg, "relay", "c")
        self.receive()
        self.fail()
        assert pg.value("SELECT state FROM outbox.parked WHERE event_id = %s", (event_id,)) == "dead"
        return event_id

    def take(self, count):
        """Acknowledges batches until it has so many events."""
        taken = []
        while len(taken) < count:
            batch = self.receive()
            assert batch, f"only {len(taken)} of {count} events have come"
            taken += batch
            self.ack_all()
        return taken


@contextmanager
def client(pg):
    session = pg.connect(user="app", autocommit=False)
    try:
        yield Client(session)
    finally:
        session.close()


def wait_lanes(pg, condition, timeout=60):
    """The condition may aggregate the relay's rows of outbox.stats()."""
    wait_until(lambda: pg.value(f"SELECT {condition} FROM outbox.stats() WHERE relay = 'c'"), timeout, f"the relay has {condition}")


def assert_counted_once(pg):
    assert pg.execute("SELECT DISTINCT problem FROM outbox.verify('c')") == [(None,)]
