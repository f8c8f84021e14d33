"""Every feature at once, beside maintenance and migrations, to find the races between them.

SEED repeats the rules and each thread's choices, but not the timing. SOAK_SECONDS overrides the duration. With
SOAK_WORKER_SLOTS=24, workers keep their processes instead of taking turns, so that a slow leak in one of them can add up.
"""

import os
import random
from contextlib import ExitStack, suppress

import pytest

import deliveries
import tracked_tables
from activities import Activities, Findings, runs_for
from application import RestrictedWriter, Writer
from disturbances import AUTOVACUUM, Backfills, Disturbances
from harness import roles, seeds, sources, tracker
from harness.consumer import Consumer
from harness.server_faults import faults_in
from harness.waiting import wait_until
from levels import Levels

# Seconds between the steps of a thread. Together they keep about one core busy.
WRITE_INTERVAL = 0.08
SOURCE_INTERVAL = 0.2
DISTURB_INTERVAL = 0.12
BACKFILL_INTERVAL = 1
COLLECT_INTERVAL = 0.25
SAMPLE_INTERVAL = 1
DRAIN_TIMEOUT = 60

SETTINGS = AUTOVACUUM | {
    "max_worker_processes": os.environ.get("SOAK_WORKER_SLOTS", "8"),       # PostgreSQL's default
    "max_wal_size": "256MB",
    "timezone": "UTC",      # to_jsonb() then prints times as events do
    "outbox_relay__retention": "12s",       # even the short form goes around the ring of slices
    "outbox_relay__webhook_allowed_networks": "127.0.0.1/32",
}


class Soak:
    def __init__(self, pg, source, consumer, receiver, sessions):
        self.findings = Findings()
        self._seed = seeds.chosen()
        self._pg, self._source, self._sessions = pg, source, sessions
        self._tables = tracked_tables.create(pg, random.Random(self._seed))
        deliveries.create(pg, receiver)
        roles.run(pg, tracker.OWNER, tracked_tables.PLANE_CONSTANTS)
        self._pulled = tracked_tables.create_at_source(source)
        sources.import_tables(pg, source.port)
        sources.adopt(pg, "remote.outbox_events", keep_rows=False)
        self._entities = [*tracked_tables.with_entities(self._tables), deliveries.TALLY]
        self._deliveries = deliveries.Deliveries(self._connect("consumer"), consumer, receiver, self.findings)
        self._backfills = Backfills(pg, self._entities, self.findings)
        self.levels = Levels(self._connect("levels"))

    def _connect(self, name, user="postgres"):
        # The driver would prepare more and more statements, which looks like a leak in the backend.
        return self._sessions.enter_context(self._pg.connect(user=user, application_name=f"soak {name}", prepare_threshold=None))

    def load(self, seconds):
        """Returns whether the server stayed up."""
        with Activities(self._seed, self.findings) as activities:
            for number, role in enumerate(tracked_tables.WRITERS):
                writer = RestrictedWriter(self._connect(role, role), number, self._tables, self.findings)
                activities.repeat(f"the application as {role}", writer.transaction, WRITE_INTERVAL)
            writer = Writer(self._sessions.enter_context(self._source.connect()), 0, [self._pulled], self.findings)
            activities.repeat("the application at the source", writer.transaction, SOURCE_INTERVAL)
            disturbances = Disturbances(self._pg, self._connect("administrator"), self._tables, self.findings)
            activities.repeat("maintenance", disturbances.disturb, DISTURB_INTERVAL)
            activities.repeat("backfills", self._backfills.start_next, BACKFILL_INTERVAL)
            activities.repeat("the consumers", self._deliveries.collect, COLLECT_INTERVAL)
            activities.repeat("measuring", self.levels.sample, SAMPLE_INTERVAL)
            return runs_for(seconds, self._connect("witness"))

    def drain(self):
        """Waits until every destination agrees with the tables, and reports what still differs after the timeout."""
        differences = {}

        def agree():
            nonlocal differences
            differences = {} if self._backfills.finished() else {"a backfill does not finish": ["see outbox.jobs"]}
            self._deliveries.collect()
            rows = self._pulled.expected(self._source)
            for table in self._entities:
                rows |= table.expected(self._pg)
            differences |= self._deliveries.differences(rows, self._backfills.snapshots)
            return not differences

        with suppress(AssertionError):
            wait_until(agree, DRAIN_TIMEOUT, interval=0.1)
        for kind, examples in differences.items():
            for example in examples:
                self.findings.fault(kind, example)

    def check_failures(self):
        """A retry that succeeds leaves the copies right, but nothing here has a reason to fail even once."""
        for destination, error in self._pg.execute(deliveries.FAILURES):
            self.findings.fault(f"{destination} had failures", error)

    def summary(self):
        copies = self._deliveries.copies
        counts = {"events at each destination": len(copies["queue"].changes), "snapshots": sum(self._backfills.snapshots.values()),
                  "duplicates": 0, **self.findings.counts}
        return f"SEED={self._seed}: " + ", ".join(f"{number} {what}" for what, number in sorted(counts.items()))


@pytest.fixture
def consumer(broker):
    queues = [deliveries.QUEUE, deliveries.INBOX_QUEUE]
    for queue in queues:
        broker.declare(queue, deliveries.EXCHANGE, exchange_type="fanout", binding="")
    with Consumer(broker, deliveries.QUEUE) as opened:
        yield opened
    broker.delete(queues=queues, exchanges=[deliveries.EXCHANGE])


@pytest.mark.parametrize("seconds, must_level_off", [pytest.param(60, False, id="short"),
                                                     pytest.param(1800, True, id="long", marks=pytest.mark.long)])
def test_all_features_work_together_beside_maintenance(broker, consumer, receiver, make_server, note, seconds, must_level_off):
    seconds = float(os.environ.get("SOAK_SECONDS") or seconds)
    pg = make_server(outbox_relay__amqp_url=broker.url(), **SETTINGS).start()
    source = sources.open_source(make_server(shared_preload_libraries="", timezone="UTC"))
    with ExitStack() as sessions:
        soak = Soak(pg, source, consumer, receiver, sessions)
        findings = soak.findings
        if soak.load(seconds):
            soak.drain()
        else:
            findings.fault("the server restarted", "all sessions ended")
            pg.wait_accepting()
        soak.check_failures()
    if must_level_off:
        soak.levels.check(seconds, findings)
    pg.stop()       # leaks are also reported when a process exits
    for line in faults_in(pg.log_text()):
        findings.fault("the server log has a fault", line)

    faults = findings.faults()
    note(f"{seconds:g} s, {soak.summary()}; {soak.levels.summary(seconds)}; {len(faults)} kinds of fault")
    if faults:
        pytest.fail("\n".join(faults), pytrace=False)
    assert all(findings.counts[what] for what in ("commits", "rollbacks", "disturbances", "backfills", "stored bodies"))
