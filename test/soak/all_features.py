"""Every feature at once, beside maintenance and migrations, to find the races between them.

SEED repeats the rules and each thread's choices, but not the timing. SOAK_SECONDS overrides the duration. With
SOAK_WORKER_SLOTS=24, workers keep their processes, so that a slow leak in one of them can add up. They do not take turns then, and
only webhooks are paused.
"""

import os
import random
import signal
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import NamedTuple

import pytest

import client
import deliveries
import operators
import replica
import streams
import tracked_tables
from activities import Activities, Findings, runs_for
from application import Importer, RestrictedWriter, Writer
from disturbances import AUTOVACUUM, Backfills, Disturbances
from harness import processes, replicas, roles, schedules, seeds, senders, sources, tracker
from harness.consumer import Consumer
from harness.destinations import Redis
from harness.postgres import LONGEST_POLL
from harness.receiver import Receiver
from harness.waiting import wait_until
from levels import RETURN_FREED_MEMORY, Levels
from probes import Probes

SECONDS = {"short": 60, "long": 1800, "longest_poll": 180}      # by the form of the test
# Seconds between the steps of a thread. Together they keep about one core busy.
WRITE_INTERVAL = 0.08
SOURCE_INTERVAL = 0.2
IMPORT_INTERVAL = 0.7
DISTURB_INTERVAL = 0.12
REPLICA_DISTURB_INTERVAL = 0.4
PAUSE_INTERVAL = 8
REPAIR_INTERVAL = 8
SENDER_KILL_INTERVAL = 5
BACKFILL_INTERVAL = 1
CLIENT_INTERVAL = 0.1
SCHEDULE_INTERVAL = 0.3
ADOPT_INTERVAL = 5
COLLECT_INTERVAL = 0.25
SAMPLE_INTERVAL = 1
PROBE_INTERVAL = 0.05
OVERTIME = 60       # for what chance or a slow machine has left out
DRAIN_TIMEOUT = 60

WORKER_SLOTS = os.environ.get("SOAK_WORKER_SLOTS")
SETTINGS = AUTOVACUUM | {
    "max_worker_processes": WORKER_SLOTS or "8",        # PostgreSQL's default
    "max_wal_size": "256MB",
    "timezone": "UTC",      # to_jsonb() then prints times as events do
    "outbox_relay__initiator_tag": "user_id",
    "outbox_relay__retention": "12s",       # even the short form goes around the ring of slices
    "outbox_relay__webhook_allowed_networks": "127.0.0.1/32",
}
# A run in which one of these never happened has not tested it.
REQUIRED = ("commits", "rollbacks", "truncations", "rows changed again after a CTE", "rows changed again in RETURNING",
            "rows changed again by a trigger", "disturbances", "backfills", "stored bodies", "deferred webhook events",
            "transactions with runs on Redis", "pauses", "drains", "repairs", "equal events on the replica", "killed senders",
            "tokens", "batches of webhook events", "batches acknowledged", "batches rolled back", "scheduled events", "outages",
            "partial acknowledgements", "tagged events")


class Receivers(NamedTuple):
    consumer: Consumer
    redis: Redis
    webhooks: Receiver
    failing_webhook: Receiver


def create_tables(pg, mixes):
    shared, reloaded = tracked_tables.create(pg, mixes)
    deliveries.create_tables(pg)
    operators.Repairs.create_tables(pg)
    return shared, reloaded


class Soak:
    """The application writes to `pg`, which also pulls from `source`, and is replicated to `subscriber`."""

    def __init__(self, pg, source, subscriber, receivers, sessions):
        self.findings = Findings()
        self._seed = seeds.chosen()
        self._pg, self._source, self._subscriber, self._sessions = pg, source, subscriber, sessions
        self._redis = receivers.redis
        mixes = tracked_tables.choose_mixes(random.Random(self._seed))
        self._tables, self._reloaded = create_tables(pg, mixes)
        backfilled = [*tracked_tables.with_entities(self._tables + self._reloaded), deliveries.TALLY]
        self._entities = [*backfilled, operators.TICKET]
        self._backfills = Backfills(pg, backfilled, self.findings)

        create_tables(subscriber, mixes)
        self._replica = replica.Replica(subscriber, self._redis, {table.entity for table in self._entities}, self.findings)
        for server in subscriber, pg:
            server.execute("GRANT CREATE ON SCHEMA public TO plane")
            self._adopted = tracked_tables.create_with_outbox(server, "receipt")
        self._deduplicates = True
        self._switch_deduplication(pg)
        replica.subscribe(pg, subscriber)

        deliveries.create(pg, receivers.webhooks)
        self._deliveries = deliveries.Deliveries(self._connect("consumer"), receivers.consumer, receivers.webhooks,
                                                 streams.Stream(pg, self._redis, "source"), self._replica, self.findings)
        self._clients = [client.Client(self._connect("client", client.ROLE), self.findings) for _ in range(2)]
        roles.with_operator(pg)
        self._repairs = operators.Repairs(pg, self._connect("tickets"), self._connect("repairs", "oncall"),
                                          receivers.failing_webhook, self.findings)
        roles.run(pg, tracker.OWNER, tracked_tables.PLANE_CONSTANTS)

        self._pulled = tracked_tables.create_with_sql_edition(source, "invoice")
        sources.import_tables(pg, source.port)
        roles.run(pg, "puller", "IMPORT FOREIGN SCHEMA outbox LIMIT TO (sql_edition_event) FROM SERVER source INTO remote")
        sources.adopt(pg, operators.PULL)
        self.levels = {name: Levels(name, self._connect("levels", server=server))
                       for name, server in (("the server", pg), ("the replica", subscriber))}

    def _connect(self, name, user="postgres", server=None):
        # The driver would prepare more and more statements, which looks like a leak in the backend.
        session = (server or self._pg).connect(user=user, application_name=f"soak {name}", prepare_threshold=None)
        return self._sessions.enter_context(session)

    def load(self, seconds, probes):
        """Returns whether the server stayed up."""
        # The operator's last step may wait for a consumer to drain or to recover, so the clients stop after it.
        with Activities(self._seed, self.findings) as lasting, Activities(self._seed, self.findings) as activities:
            lasting.repeat("the failing client", partial(client.accept_tickets, self._connect("failing client", client.ROLE)),
                           CLIENT_INTERVAL)
            for each in self._clients:
                lasting.repeat("a client", each.transaction, CLIENT_INTERVAL)
            if probes:
                lasting.repeat("the client of the probes", probes.receive, 0)
                activities.repeat("probes", probes.send, PROBE_INTERVAL)
            self._start_application(activities)
            self._start_administration(activities)
            activities.repeat("the consumers", self._deliveries.collect, COLLECT_INTERVAL)
            for name, levels in self.levels.items():
                activities.repeat(f"measuring {name}", levels.sample, SAMPLE_INTERVAL)
            if not runs_for(seconds, self._connect("witness")):
                return False
            self._cover_everything()
            return True

    def _cover_everything(self):
        def missing():
            self.findings.counts["transactions with runs on Redis"] = streams.transactions(self._redis)
            return [what for what in REQUIRED if not self.findings.counts[what]]

        with suppress(AssertionError):
            wait_until(lambda: not missing(), OVERTIME, interval=0.3)
        for what in missing():
            self.findings.fault("a part was not tested", f"there were no {what}")

    def _start_application(self, activities):
        for number, role in enumerate(tracked_tables.WRITERS):
            writer = RestrictedWriter(self._connect(role, role), number, self._tables, self.findings)
            activities.repeat(f"the application as {role}", writer.transaction, WRITE_INTERVAL)
        importer = Importer(self._connect("importer", tracked_tables.IMPORTER), len(tracked_tables.WRITERS), self._reloaded,
                            self.findings)
        activities.repeat("the importer", importer.transaction, IMPORT_INTERVAL)
        writer = Writer(self._sessions.enter_context(self._source.connect()), 0, [self._pulled], self.findings)
        activities.repeat("the application at the source", writer.transaction, SOURCE_INTERVAL)
        writer = Writer(self._connect("adopted"), 0, [self._adopted], self.findings)
        activities.repeat("the application with an adopted table", writer.transaction, SOURCE_INTERVAL)
        adopter = self._connect("adopter")
        activities.repeat("adopting again", lambda _: self._switch_deduplication(adopter), ADOPT_INTERVAL)
        for name in "reminders", "more reminders":
            activities.repeat(name, partial(schedules.transaction, self._connect(name)), SCHEDULE_INTERVAL)

    def _start_administration(self, activities):
        # No alteration outlasts its transaction in a way that the other server would have to follow.
        for name, server, interval in (("maintenance", self._pg, DISTURB_INTERVAL),
                                       ("maintenance of the replica", self._subscriber, REPLICA_DISTURB_INTERVAL)):
            disturbances = Disturbances(server, self._connect("administrator", server=server), self._tables, self.findings)
            activities.repeat(name, disturbances.disturb, interval)
        activities.repeat("backfills", self._backfills.start_next, BACKFILL_INTERVAL)
        pauses = operators.Pauses(self._connect("pauses", "oncall"), self.findings, stop_workers=not WORKER_SLOTS)
        activities.repeat("pauses", pauses.pause_next, PAUSE_INTERVAL)
        activities.repeat("killing senders", self._kill_a_sender, SENDER_KILL_INTERVAL)
        activities.repeat("repairs", self._repairs.fail_next, REPAIR_INTERVAL)

    def _switch_deduplication(self, session):
        self._deduplicates = not self._deduplicates
        session.execute("SELECT outbox.adopt('outbox_events', jsonb_build_object('keep_rows', false, 'deduplicate', %s))",
                        (self._deduplicates,))

    def _kill_a_sender(self, chance):
        if running := senders.of(self._pg):
            processes.send_signal(chance.choice(running), signal.SIGKILL)
            self.findings.count("killed senders")

    def drain(self):
        """Waits until every destination agrees with the tables, and reports what still differs after the timeout."""
        differences = {}

        def agree():
            nonlocal differences
            differences = {} if self._backfills.finished() else {"a backfill does not finish": ["see outbox.jobs"]}
            for each in self._clients:
                each.transaction(random)
            self._deliveries.collect()
            rows = self._pulled.expected(self._source)
            for table in *self._entities, self._adopted:
                rows |= table.expected(self._pg)
            differences |= self._deliveries.differences(rows, self._backfills.snapshots)
            return not differences

        with suppress(AssertionError):
            wait_until(agree, DRAIN_TIMEOUT, interval=0.3)
        for kind, examples in differences.items():
            for example in examples:
                self.findings.fault(kind, example)

    def check_failures(self):
        """A retry that succeeds leaves the copies right, but nothing here has a reason to fail even once."""
        for server, place in (self._pg, ""), (self._subscriber, " on the replica"):
            for destination, error in server.execute(deliveries.FAILURES):
                self.findings.fault(f"{destination}{place} had failures", error)
        self._replica.check_errors()

    def summary(self):
        copies = self._deliveries.copies
        counts = {"events at each destination": len(copies["queue"].changes), "snapshots": sum(self._backfills.snapshots.values()),
                  "duplicates": 0, **self.findings.counts}
        return f"SEED={self._seed}: " + ", ".join(f"{number} {what}" for what, number in sorted(counts.items()))


@pytest.fixture
def receivers(broker, receiver, workdir):
    queues = [deliveries.QUEUE, deliveries.INBOX_QUEUE, operators.QUEUE]
    for queue in queues:
        broker.declare(queue, deliveries.EXCHANGE, exchange_type="fanout", binding="")
    queues.append(broker.declare(f"{deliveries.INBOX_QUEUE}.dlq", exchange=None))     # the other inbox has none
    with Consumer(broker, deliveries.QUEUE) as consumer, closing(Redis(workdir)) as redis, closing(Receiver()) as second:
        redis.client.config_set("appendonly", "no")     # it is never restarted
        yield Receivers(consumer, redis, receiver, second)
    broker.delete(queues=queues, exchanges=[deliveries.EXCHANGE])


@pytest.mark.parametrize("form", ["short", *(pytest.param(form, marks=pytest.mark.long) for form in ("long", "longest_poll"))])
def test_all_features_work_together_beside_maintenance(broker, receivers, make_server, note, form):
    seconds = float(os.environ.get("SOAK_SECONDS") or SECONDS[form])
    # A worker that takes turns reads the log at each start, which would hide a lost wake-up.
    settings = SETTINGS | LONGEST_POLL | {"max_worker_processes": 40} if form == "longest_poll" else SETTINGS
    pg = make_server(outbox_relay__amqp_url=broker.url(), **settings, **replicas.SOURCE)
    subscriber = make_server(**settings)
    for server in pg, subscriber:
        server.environment = RETURN_FREED_MEMORY if form == "long" else {}
        server.start()
    source = sources.open_source(make_server(shared_preload_libraries="", timezone="UTC"))
    with ExitStack() as sessions:
        soak = Soak(pg, source, subscriber, receivers, sessions)
        findings = soak.findings
        if soak.load(seconds, Probes(pg, sessions, findings) if form == "longest_poll" else None):
            soak.drain()
        else:
            findings.fault("the server restarted", "all sessions ended")
            pg.wait_accepting()
        soak.check_failures()
    for levels in soak.levels.values() if form == "long" else ():
        levels.check(seconds, findings)
    # Leaks are also reported when a process exits. The replica stops first, or it would log the loss of its source as an error.
    for name, server in ("replica", subscriber), ("server", pg):
        server.stop()
        for line in server.faults():
            findings.fault(f"the log of the {name} has a fault", line)

    faults = findings.faults()
    sizes = "; ".join(levels.summary(seconds) for levels in soak.levels.values())
    note(f"{seconds:g} s, {soak.summary()}; {sizes}; faults: {'; '.join(faults) or 'none'}")
    if faults:
        pytest.fail("\n".join(faults), pytrace=False)
