"""The destinations of breakable.py for a million events. They keep only the newest number of each key, and the good events."""

import json
import threading
import time
from contextlib import closing

from harness import breakable, processes
from harness.breakable import MAIN, NAME
from harness.receiver import quick_receiver

TENANTS = 5     # that write good events
EMIT = f"""
    SELECT count(outbox.emit('{MAIN}', jsonb_build_object('key', key, 'n', n, 'fate', %(fate)s::text, 'at', %(at)s::float8),
                             'thing', key, workspace_id => %(tenant)s::text, headers => jsonb_build_object(
                                 'good_route', CASE %(fate)s WHEN 'good' THEN '{MAIN}' ELSE %(fate)s END)))
      FROM (SELECT %(prefix)s::text || ' ' || mod(i, %(keys)s), 1 + i / %(keys)s
              FROM generate_series(0, %(events)s - 1) AS i) AS e (key, n)"""


class AtScale(breakable.Breakable):
    def create(self):
        self.written = {}       # good keys, with the time of their event
        self.waits = {}         # of those that have arrived
        self.count = 0          # of all events that have arrived
        self.figures = []       # for the printed matrix
        self._newest = {}
        super().create()

    def write(self, session, prefix, fate, tenant, keys=1, events=1):
        session.execute(EMIT, {"prefix": prefix, "fate": fate, "tenant": tenant, "keys": keys, "events": events, "at": time.time()})

    def write_in_bulk(self, prefix, fate, tenant, keys, events):
        self.write(self._session, prefix, fate, tenant, keys, events)

    def start_good_tenants(self, has_tenants=True):
        """They write 20 events a second, until the returned function is called."""
        def keep_writing():
            with closing(self.pg.connect(self.database)) as session:
                began = time.monotonic()
                while not stop.wait(began + len(self.written) / 20 - time.monotonic()):
                    name = f"good {len(self.written)}"
                    self.written[f"{name} 0"] = time.time()
                    self.write(session, name, "good", f"tenant {len(self.written) % TENANTS}" if has_tenants else None)

        stop = threading.Event()
        writer = threading.Thread(target=keep_writing, daemon=True)
        writer.start()
        self.resources.callback(stop.set)
        return lambda: stop.set() or writer.join()

    def note(self, payload, at):
        """A duplicate has a number that has arrived before."""
        newest = self._newest.get(payload["key"], 0)
        self.expect(payload["n"] <= newest + 1, "a key's events arrived out of order")
        if payload["n"] > newest:
            self._newest[payload["key"]] = payload["n"]
            self.count += 1
            if payload["key"] in self.written:
                self.waits[payload["key"]] = at - payload["at"]

    def keys_in_order(self):
        return list(self._newest)

    def collect(self):
        """Notes what has arrived, unless a thread does."""

    def reader_pid(self):
        return self.pg.pids("outbox_relay lane", self.database)[0]

    def cpu_seconds(self):
        return processes.cpu_seconds(self.reader_pid())

    def stored(self):
        return self.value("SELECT count(*) FROM outbox.parked")


class InDatabase(AtScale):
    def create(self):
        super().create()
        self._place = 0
        self.execute("ALTER TABLE handled ADD PRIMARY KEY (place), ADD at float8 DEFAULT extract(epoch FROM clock_timestamp())")

    def collect(self):
        for self._place, payload, at in self.execute("SELECT * FROM handled WHERE place > %s ORDER BY place", self._place):
            self.expect(payload["n"] > self._newest.get(payload["key"], 0), "an event took effect twice")
            self.note(payload, at)


class Handler(InDatabase, breakable.Handler):
    pass


class Consumer(InDatabase, breakable.Consumer):
    """After the repair, its client handles a batch with one statement."""
    _is_repaired = False

    def repair(self):
        super().repair()
        self._is_repaired = True

    def reader_pid(self):
        return self._client_pid

    def _handle_batch(self, session):
        self._client_pid = session.info.backend_pid
        if not self._is_repaired:
            return super()._handle_batch(session)
        rows = session.execute(self.RECEIVE, (NAME,)).fetchall()
        session.execute("SELECT count(handle(event::jsonb)) FROM unnest(%s::text[]) AS event", ([event for _, event in rows],))
        session.execute("SELECT outbox.ack_events(%s, %s)", (NAME, [event_id for event_id, _ in rows]))


class Webhook(AtScale, breakable.Webhook):
    def listen(self):
        self._is_out = False
        self._passing = {"good"}
        self._failed_at = []
        return self.resources.enter_context(quick_receiver(self._answer))

    def _answer(self, _, envelope):
        payload = envelope["payload"]
        if payload["fate"] in self._passing and not self._is_out:
            self.note(payload, time.time())
            return 200, 0
        self._failed_at.append(time.monotonic())
        return self.status, int(payload["fate"] == "slow")

    def stored(self):
        return self.value("SELECT count(*) FROM outbox.webhook_delivery")


class RabbitMQ(AtScale, breakable.RabbitMQ):
    def create(self):
        def consume():
            with self.broker.connect() as connection:
                for _, _, body in connection.channel().consume(self.queue, auto_ack=True, inactivity_timeout=0.2):
                    if body:
                        self.note(json.loads(body)["payload"], time.time())
                    if stop.is_set():
                        return

        super().create()
        self.channel.queue_bind(self.full, self.exchange, "", {"good_route": "bad"})
        stop = threading.Event()
        consumer = threading.Thread(target=consume, daemon=True)
        consumer.start()
        self.resources.callback(consumer.join)
        self.resources.callback(stop.set)

    def _refuse(self, route, refuses):
        """The first connection has missed its heartbeats by now."""
        with self.broker.connect() as connection:
            self.channel = connection.channel()
            super()._refuse(route, refuses)


KINDS = {"handler": Handler, "consumer": Consumer, "webhook": Webhook, "RabbitMQ": RabbitMQ}
