"""A destination of each kind, named "a", that a test can break and observe in the same way. It takes events of type "t"."""

import json
import threading
from contextlib import suppress

import psycopg
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from harness import handlers, roles
from harness.receiver import create_webhook


class Subject:
    kind = None

    def __init__(self, stage, receiver):
        self.stage, self.receiver = stage, receiver
        self.pg = roles.with_operator(stage.pg)
        self.pg.execute(handlers.SCHEMA)

    def emit(self, number, event_type="t"):
        """All events have the same key."""
        return str(self.pg.value("SELECT outbox.emit(%s, jsonb_build_object('n', %s::int), 'thing', '1')", (event_type, number)))

    def call(self, function, *arguments):
        sql = f"SELECT outbox.{function}(%s, 'a'{', %s' * len(arguments)})"
        return roles.run(self.pg, "oncall", sql, (self.kind, *arguments))[0][0]

    def row(self, columns):
        return roles.run(self.pg, "oncall", f"SELECT {columns} FROM outbox.destinations WHERE name = 'a'")[0]

    def trace(self, event_id, column="state"):
        rows = roles.run(self.pg, "oncall", f"SELECT {column} FROM outbox.trace_event(%s) WHERE name = 'a'", (event_id,))
        return rows[0][0] if rows else None

    def metric(self, name, **labels):
        families = text_string_to_metric_families(self.pg.value("SELECT outbox.metrics()"))
        return sum(sample.value for family in families for sample in family.samples
                   if sample.name == name and labels.items() <= sample.labels.items())


class WithHandler(Subject):
    def fail(self):
        handlers.trap(self.pg, 1)

    def repair(self):
        self.pg.execute("DELETE FROM app.trap")

    def give_up_early(self):
        self.pg.execute(f"""SELECT outbox.alter_{self.kind}('a', '{{"max_attempts": 1}}')""")

    def arrived(self):
        return [n for n, in self.pg.execute("SELECT n FROM app.handled ORDER BY place")]


class Relay(WithHandler):
    kind = "relay"
    options = handlers.HANDLER

    def __init__(self, stage, receiver):
        super().__init__(stage, receiver)
        self.pg.execute("SELECT outbox.create_relay('a', %s)", (json.dumps(self.options | {"event_types": "t"}),))

    def metrics(self):
        """Pending, dead and delivered."""
        return (self.metric("outbox_lane_backlog", relay="a") + self.metric("outbox_relay_parked", relay="a"),
                self.metric("outbox_relay_dead", relay="a"), self.metric("outbox_lane_confirmed_total", relay="a"))


class Consumer(Relay):
    """Its client calls the handler's function, until the server stops."""
    options = {"consumer": "app"}

    def __init__(self, stage, receiver):
        super().__init__(stage, receiver)
        threading.Thread(target=self._run_client, daemon=True).start()

    def _run_client(self):
        with suppress(psycopg.OperationalError), self.pg.connect(user="app", autocommit=False) as session:
            while True:
                handled = []
                for event_id, event in session.execute("SELECT event_id, jsonb_build_object('entity_id', entity_id, 'payload',"
                                                       " payload)::text FROM outbox.receive('a', wait => '1 s')").fetchall():
                    try:
                        with session.transaction():
                            session.execute("SELECT app.on_event(%s)", (event,))
                    except psycopg.DataError as error:
                        session.execute("SELECT outbox.ack_events('a', %s, %s, %s)", (handled, event_id, str(error)))
                        break
                    handled.append(event_id)
                else:
                    session.execute("SELECT outbox.ack_events('a', %s)", (handled,))
                session.commit()


class Inbox(WithHandler):
    kind = "inbox"

    def __init__(self, stage, receiver):
        super().__init__(stage, receiver)
        self.pg.execute("SELECT outbox.create_inbox('a', jsonb_build_object('queue', %s::text, 'handler', 'app.on_event',"
                        " 'role', 'app', 'event_types', 't'))", (stage.queue,))

    def metrics(self):
        return tuple(self.metric(f"outbox_inbox_{name}", inbox="a") for name in ("parked", "dead", "handled_total"))


class Webhook(Subject):
    kind = "webhook"

    def __init__(self, stage, receiver):
        super().__init__(stage, receiver)
        create_webhook(self.pg, receiver, "a", event_types="t", retry_schedule=[3600], max_backlog=2)

    def fail(self):
        self.receiver.answer = lambda request: 400

    def repair(self):
        self.receiver.answer = lambda request: 200

    def give_up_early(self):
        self.pg.execute("""SELECT outbox.alter_webhook('a', '{"retry_schedule": [1]}')""")

    def arrived(self):
        return [request.json["payload"]["n"] for request in self.receiver.accepted()]

    def metrics(self):
        return (self.metric("outbox_webhook_backlog"), self.metric("outbox_webhook_dead"),
                self.metric("outbox_lane_confirmed_total", relay="outbox.webhooks"))


SUBJECTS = {subject.kind: subject for subject in (Relay, Webhook, Inbox)}
WITH_CONSUMER = SUBJECTS | {"consumer": Consumer}       # older catalogs lack it
