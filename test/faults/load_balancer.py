"""A relay and an inbox under load, with default settings, on three RabbitMQ nodes behind HAProxy."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

from harness import handlers, processes
from harness.handlers import wait_inbox
from harness.haproxy import HAProxy
from harness.stage import Stage
from harness.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.rabbitmq4]

QUEUE = "balanced"
KEYS = 20
PREFETCH = 1000
RESUME_SECONDS = 60
OVERTAKEN = """SELECT count(*) FROM (SELECT n, max(n) OVER (PARTITION BY key ORDER BY place) FROM app.handled) AS h
                WHERE n < max"""


class Traffic:
    """Events go to the inbox's queue, and to the stage's, which shows the order in which they reached the broker."""

    def __init__(self, stage, note):
        self.stage, self.pg, self.note = stage, stage.pg, note
        self.rounds = 0

    def emit(self, session):
        handlers.emit(session, KEYS, first=self.rounds + 1)
        self.rounds += 1

    @contextmanager
    def flowing(self):
        def write():
            with self.pg.connect() as session:
                while not done.wait(0.1):
                    self.emit(session)

        done = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)
            try:
                handlers.wait_calls(self.pg, 10 * KEYS)
                yield
            finally:
                done.set()
                writer.result()

    def assert_resumes(self):
        """An event that is written from now on passes both the relay and the inbox."""
        began, written = time.monotonic(), self.rounds + 1
        wait_until(lambda: self.pg.value("SELECT max(n) FROM app.handled") > written, RESUME_SECONDS,
                   "the relay and the inbox resume")
        self.note(f"resumed after {time.monotonic() - began:.0f} s")

    def assert_complete(self, redeliveries):
        """G4 lets newer events overtake only those that the broker delivers again."""
        events = self.rounds * KEYS
        handlers.wait_calls(self.pg, events)
        self.stage.wait_settled()
        report = self.stage.report()
        wait_inbox(self.pg, "state = 'idle'")
        overtaken = self.pg.value(OVERTAKEN)
        self.note(f"{report}; {handlers.calls(self.pg)} handler calls, {overtaken} overtaken")
        assert report.nothing_wrong(), report
        assert handlers.calls(self.pg) == self.pg.value("SELECT count(DISTINCT (key, n)) FROM app.handled") == events
        assert overtaken <= redeliveries


@pytest.fixture
def traffic(cluster, start_installed, note):
    """The relay and the inbox are connected to the first node, which also leads both queues."""
    with closing(HAProxy(cluster)) as proxy:
        stage = Stage(start_installed(outbox_relay__amqp_url=proxy.url), cluster)
        try:
            for queue in QUEUE, stage.queue:
                cluster.nodes[0].declare(queue, **{"x-queue-type": "quorum"})
            stage.pg.execute(handlers.SCHEMA)
            handlers.create_inbox(stage.pg, QUEUE)
            yield Traffic(stage, note)
        finally:
            print(stage.pg.log_text()[-5000:])
            stage.close()
            cluster.delete(queues=[QUEUE])


def test_both_resume_after_each_step_of_a_rolling_restart(cluster, traffic):
    with traffic.flowing():
        for node in cluster.nodes:
            processes.end(node.process, timeout=120)
            traffic.assert_resumes()
            node.start()
    traffic.assert_complete(redeliveries=PREFETCH)


def test_both_resume_while_their_node_is_frozen(cluster, traffic):
    with ExitStack() as thaw:
        with traffic.flowing():
            thaw.enter_context(cluster.nodes[0].suspended())
            traffic.assert_resumes()
        handlers.wait_calls(traffic.pg, traffic.rounds * KEYS)
    traffic.assert_complete(redeliveries=PREFETCH)


def test_both_resume_while_their_killed_node_stays_down(cluster, traffic):
    pg = traffic.pg
    cluster.move_leader(QUEUE)      # a queue that keeps its leader redelivers in order
    with traffic.flowing():
        cluster.nodes[0].kill()
        traffic.assert_resumes()
    traffic.assert_complete(redeliveries=0)

    with cluster.connect() as other:
        channel = other.channel()
        channel.basic_consume(QUEUE, lambda *_: None)
        pg.restart()
        wait_inbox(pg, "detail ~ 'has another consumer'")
    traffic.emit(pg)
    handlers.assert_exact(pg, traffic.rounds * KEYS)
