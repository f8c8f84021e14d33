"""What the manual's operator role does beside the application: it pauses destinations, and repairs failing ones."""

import itertools
import json
import time

import client
import deliveries
import streams
from harness import roles
from harness.receiver import create_webhook
from harness.waiting import wait_until
from tracked_tables import Table

TIMEOUT = 60
PULL = "remote.sql_edition_event"

TICKET = Table("ticket", "ticket", {}, owner="shop")
TABLES = """
    CREATE TABLE ticket (id int PRIMARY KEY, is_poison boolean, deleted_at timestamptz);
    CREATE TABLE defect AS SELECT false AS is_present;
    CREATE TABLE accepted (place bigint GENERATED ALWAYS AS IDENTITY, role text, event_id text);
    GRANT SELECT, INSERT ON defect, accepted TO users;
    SELECT outbox.track('ticket');
    CREATE FUNCTION public.accept(event jsonb) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        IF (event #> '{payload,data,is_poison}')::boolean AND (SELECT is_present FROM defect) THEN
            RAISE 'the defect is present';
        END IF;
        INSERT INTO accepted (role, event_id) VALUES (current_user, event ->> 'event_id');
    END $$"""
QUEUE = "soak.failing"
FAILING = {"relay": "failing_relay", "inbox": "failing_inbox", "webhook": "failing_webhook"}
UNROUTED = "failing_routes"     # a relay without a queue
HANDLER_ROLES = {"relay": "auditor", "inbox": "clerk", "consumer": client.ROLE}
OUTAGE_TICKETS = range(4, 29)       # enough keys for a destination to back off immediately


def call(session, verb, *arguments):
    return session.execute(f"SELECT outbox.{verb}({', '.join(['%s'] * len(arguments))})", arguments).fetchone()[0]


def drain(session, kind, name):
    session.execute("CALL outbox.drain_destination(%s, %s, %s)", (kind, name, f"{TIMEOUT} s"))


class Pauses:
    """Pauses one destination of each kind at a time, in turn. Their copies show whether that loses or reorders anything."""

    NAMES = {"relay": (streams.RELAY, "default", "handler", "consumer"), "inbox": ("inbox",), "pull": (PULL,)}
    WEBHOOK_SECONDS = 2

    def __init__(self, session, findings, stop_workers):
        self._session = session
        self._findings = findings
        self._webhooks = itertools.cycle((*deliveries.TRANSFORM_ROLES, "stored"))
        self._others = {kind: itertools.cycle(names) for kind, names in self.NAMES.items() if stop_workers}

    def pause_next(self, chance):
        others = [(kind, next(names)) for kind, names in self._others.items()]
        webhook = ("webhook", next(self._webhooks))
        self._session.execute("BEGIN")      # as a Citus worker gets its changes
        for destination in others:
            call(self._session, "pause_destination", *destination)
        self._session.execute("PREPARE TRANSACTION 'pauses'")
        self._session.execute("COMMIT PREPARED 'pauses'")
        for destination in others:
            wait_until(lambda: self._is_paused(*destination), TIMEOUT, f"{destination} is paused", interval=0.2)
        call(self._session, "pause_destination", *webhook)
        time.sleep(chance.uniform(0.5, 1) * self.WEBHOOK_SECONDS)
        for destination in (webhook, *others):
            call(self._session, "resume_destination", *destination)
            self._findings.count("pauses")
        for kind, name in (webhook, *others):
            if kind in ("relay", "webhook"):
                drain(self._session, kind, name)
                self._findings.count("drains")

    def _is_paused(self, kind, name):
        return self._session.execute("SELECT FROM outbox.destinations WHERE (kind, name, state) = (%s, %s, 'paused')",
                                     (kind, name)).rowcount


class Repairs:
    """Lets three keys fail at a relay, an inbox and a webhook, and releases each key in another way. In between, those
    and a consumer have an outage, from which they must recover without the operator.

    These destinations get only tickets, and have no copy. All others must never fail, and must keep every key in order.
    """

    def __init__(self, pg, session, operator, receiver, findings):
        self._session = session
        self._operator = operator
        self._receiver = receiver
        self._findings = findings
        self._has_defect = False
        self._earlier = set()       # a killed sender's requests are repeated, also after their step has been checked
        receiver.answer = lambda request: 400 if self._has_defect and request.json["payload"]["data"]["is_poison"] else 200
        handler = {"handler": "public.accept", "entities": TICKET.entity}
        pg.execute("SELECT outbox.create_relay(%s, %s)", (FAILING["relay"], json.dumps(handler | {"role": HANDLER_ROLES["relay"]})))
        pg.execute("SELECT outbox.create_inbox(%s, %s)", (FAILING["inbox"], json.dumps(
            handler | {"role": HANDLER_ROLES["inbox"], "queue": QUEUE, "dedup_retention": 60})))
        pg.execute("SELECT outbox.create_relay(%s, %s)", (UNROUTED, json.dumps(
            {"exchange": "amq.headers", "entities": "none", "header_templates": {"key": "{ordering_key}"}})))
        pg.execute("SELECT outbox.create_relay(%s, %s)",
                   (client.FAILING_RELAY, json.dumps({"consumer": client.ROLE, "entities": TICKET.entity})))
        self._pg = pg
        self._steps = itertools.cycle((self._fail_and_repair, self._sit_out_an_outage))
        # Outside an outage, only retry_now() can make this webhook repeat a request.
        create_webhook(pg, receiver, FAILING["webhook"], entities=TICKET.entity, retry_schedule=[3600])

    @staticmethod
    def create_tables(pg):
        roles.run(pg, TICKET.owner, TABLES)

    def fail_next(self, _):
        next(self._steps)()

    def _sit_out_an_outage(self):
        failing = FAILING | {"consumer": client.FAILING_RELAY}
        backing_off = "SELECT name FROM outbox.destinations WHERE state IN ('holding', 'probing', 'failing')"
        self._set_schedule([1, 3600])       # an event is probed no earlier than after the first delay
        self._set_defect(True)
        first, second = (self._write_tickets(is_poison, OUTAGE_TICKETS) for is_poison in (True, False))
        assert len(first) == len(second) == len(OUTAGE_TICKETS)     # an update that changes nothing has no event
        for name in failing.values():
            wait_until(lambda: (name,) in self._operator.execute(backing_off), TIMEOUT, f"{name} backs off", interval=0.2)
        self._set_defect(False)
        for kind, name in failing.items():
            wait_until(lambda: {*first, *second} <= {*self._arrivals(kind)}, TIMEOUT, f"{name} recovers", interval=0.2)
            arrivals = self._arrivals(kind)
            for pair in zip(first, second):
                self._findings.expect("an outage reordered or repeated events", [each for each in arrivals if each in pair],
                                      list(pair), name)
        self._expect_arrivals(first + second, order=sorted)
        self._set_schedule([3600])
        self._findings.count("outages")

    def _set_schedule(self, delays):
        self._pg.execute("SELECT outbox.alter_webhook(%s, %s)", (FAILING["webhook"], json.dumps({"retry_schedule": delays})))

    def _fail_and_repair(self):
        self._set_defect(True)
        self._filter_unrouted(TICKET.entity)
        retried, resent, discarded = self._write_tickets(is_poison=True)
        after_retried, *after_skipped = self._write_tickets(is_poison=False)
        self._wait_listed("retries", {retried, resent, discarded})
        self._wait_unrouted(6)
        self._filter_unrouted("none")

        for event_id in resent, discarded:
            self._call_for_all("skip_event", event_id)
        self._wait_listed("dead_letters", {resent, discarded})
        self._expect_arrivals(after_skipped, order=sorted)

        self._set_defect(False)
        for destination in FAILING.items():
            call(self._operator, "retry_now", *destination)
        drain(self._operator, "webhook", FAILING["webhook"])
        self._findings.expect("a drain returned early", self._arrivals("webhook"), [retried, after_retried], "the webhook got")
        self._expect_arrivals([retried, after_retried])

        self._call_for_all("discard_dead", discarded)
        self._call_for_all("resend", resent)
        self._expect_arrivals([resent])
        self._wait_unrouted(0)
        self._findings.count("repairs")

    def _filter_unrouted(self, entities):
        call(self._session, "alter_relay", UNROUTED, json.dumps({"entities": entities}))

    def _wait_unrouted(self, count):
        query = "SELECT FROM outbox.parked JOIN outbox.relay USING (relay_id) WHERE name = %s"
        wait_until(lambda: self._session.execute(query, (UNROUTED,)).rowcount == count, TIMEOUT, f"{count} parked", interval=0.2)

    def _set_defect(self, is_present):
        self._session.execute("UPDATE defect SET is_present = %s", (is_present,))
        self._has_defect = is_present

    def _write_tickets(self, is_poison, ids=(1, 2, 3)):
        """Returns the IDs of their events."""
        with self._session.transaction():
            self._session.execute("INSERT INTO ticket SELECT unnest(%s::int[]), %s"
                                  " ON CONFLICT (id) DO UPDATE SET is_poison = excluded.is_poison", (list(ids), is_poison))
            return [event_id for event_id, in self._session.execute(
                "SELECT event_id::text FROM outbox.event WHERE xid = pg_current_xact_id() ORDER BY id")]

    def _call_for_all(self, verb, event_id):
        for kind, name in FAILING.items():
            self._findings.expect(f"{verb} missed its event", int(call(self._operator, verb, kind, name, event_id)), 1, name)

    def _wait_listed(self, view, event_ids):
        expected = set(itertools.product(FAILING.values(), event_ids))
        wait_until(lambda: expected <= set(self._operator.execute(f"SELECT name, event_id FROM outbox.{view}")), TIMEOUT,
                   f"outbox.{view} lists the failed events", interval=0.2)

    def _arrivals(self, kind):
        if kind == "webhook":       # a handler must get no duplicate, but a webhook may
            arrived = dict.fromkeys(request.json["event_id"] for request in self._receiver.accepted())
            return [event_id for event_id in arrived if event_id not in self._earlier]
        return [event_id for event_id, in self._session.execute("SELECT event_id FROM accepted WHERE role = %s ORDER BY place",
                                                                (HANDLER_ROLES[kind],))]

    def _expect_arrivals(self, event_ids, order=list):
        """Exactly these events must have arrived since the last call."""
        for kind, name in FAILING.items():
            wait_until(lambda: set(event_ids) <= set(self._arrivals(kind)), TIMEOUT, f"{name} gets {event_ids}", interval=0.2)
            self._findings.expect("a repair released the wrong events", order(self._arrivals(kind)), order(event_ids), name)
        self._session.execute("DELETE FROM accepted")
        self._receiver.requests.clear()
        self._earlier.update(event_ids)
