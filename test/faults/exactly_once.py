"""A counter that is not idempotent stays exact while the worker, the server and the broker are killed."""

import pika
import pytest

from harness import handlers, processes
from harness.handlers import wait_calls
from harness.waiting import wait_until

KEYS = 500
FULL = pytest.param(50_000, marks=pytest.mark.long)


def worker_faults(pg, backend_type):
    def worker():
        return wait_until(lambda: pg.pids(backend_type))[0]

    return [lambda: pg.kill(worker()), lambda: pg.execute("SELECT pg_terminate_backend(%s)", (worker(),)),
            lambda: (pg.crash(), pg.start()), lambda: pg.restart("immediate")]


def restart_broker(stage):
    """A quorum queue accepts a new consumer before it has taken back the messages of the old one. G4 excludes that, so the
    worker stays away until then. The confirm of a duplicate shows that the queue has applied its log."""
    def is_ready(channel):
        queue = channel.queue_declare(stage.queue, passive=True).method
        return queue.message_count > 0 and queue.consumer_count == 0

    def wait_for_recovery():
        with stage.broker.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.basic_publish("", stage.queue, duplicate)
            wait_until(lambda: is_ready(channel))

    def crashes():
        return stage.broker.log_text().count("delivery_effect")

    duplicate = stage.pg.value("SELECT event::text FROM app.handled LIMIT 1")
    worker, = stage.pg.pids("outbox_relay inbox")
    stage.broker.kill()
    earlier_crashes = crashes()
    with processes.frozen(worker):
        stage.broker.start()
        try:
            wait_for_recovery()
        except pika.exceptions.ConnectionClosedByBroker:
            # The queue saves its position every few seconds, and repeats the deliveries after it. RabbitMQ 3.10 crashes
            # once if a newer snapshot has removed their messages, which were acknowledged. It then restarts the queue.
            wait_until(lambda: crashes() > earlier_crashes)
            wait_for_recovery()


def run_through(pg, faults, events):
    struck_at = []
    for number, fault in enumerate(faults, 1):
        wait_calls(pg, number * events // (len(faults) + 3))
        struck_at.append(handlers.calls(pg))
        fault()
    assert struck_at[-1] < events
    pg.execute("DELETE FROM app.trap")
    return f"{events} events, killed at {struck_at}"


def prepare(pg, events):
    pg.execute(handlers.SCHEMA)
    # The last event fails until the faults are over, and one key slows the handler down.
    handlers.trap(pg, KEYS, f"SELECT 1 / (($1 #> '{{payload,n}}')::int - {events // KEYS})")
    handlers.trap(pg, 1, "SELECT pg_sleep(0.1)")


@pytest.mark.parametrize("events", [10_000, FULL])
@pytest.mark.core
def test_a_handler_relay_takes_effect_exactly_once(start_installed, note, events):
    pg = start_installed(wal_writer_delay="10ms")
    pg.execute("SELECT outbox.drop_relay('default')")
    prepare(pg, events)
    handlers.create_relay(pg, lanes=2, max_rate=5000)
    handlers.emit(pg, KEYS, events // KEYS)
    report = run_through(pg, worker_faults(pg, "outbox_relay lane"), events)
    pg.execute("SELECT outbox.retry_now('relay', 'audit')")
    pg.execute("CALL outbox.drain_destination('relay', 'audit')")
    handlers.assert_exact(pg, events)
    note(f"{report}: counter {handlers.calls(pg)}, {handlers.out_of_order(pg)} out of order")


@pytest.mark.server(bound=False)
@pytest.mark.parametrize("events, queue_type", [
    (8000, "quorum"), *(pytest.param(50_000, kind, marks=pytest.mark.long) for kind in ("classic", "quorum"))])
def test_an_inbox_takes_effect_exactly_once(stage, note, events, queue_type):
    pg, broker = stage.pg, stage.broker
    broker.declare(stage.queue, **{"x-queue-type": queue_type})
    prepare(pg, events)
    pg.execute("SELECT outbox.create_relay('again')")
    handlers.emit(pg, KEYS, events // KEYS)
    wait_until(lambda: broker.depth(stage.queue) == 2 * events, 300, "every event is in the queue twice", interval=0.3)
    for relay in "default", "again":
        pg.execute(f"CALL outbox.drain_destination('relay', '{relay}')")
    pg.execute("SELECT outbox.drop_relay(name) FROM outbox.relay")
    handlers.create_inbox(pg, stage.queue)
    report = run_through(pg, [lambda: restart_broker(stage), *worker_faults(pg, "outbox_relay inbox")], events)
    pg.execute("SELECT outbox.resend('inbox', 'in'), outbox.retry_now('inbox', 'in')")
    wait_until(lambda: broker.depth(stage.queue) == 0, 300, interval=0.3)
    handlers.wait_inbox(pg, "state = 'idle'")
    handlers.assert_exact(pg, events)
    note(f"{report}: counter {handlers.calls(pg)}, {handlers.out_of_order(pg)} out of order")
