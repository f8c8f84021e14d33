"""Many relays and many databases: what the workers cost, and how long events wait if workers take turns."""

import json
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles

from cost import time_on_cpu
from harness.broker import Broker
from harness.postgres import Postgres
from harness.waiting import wait_until

TYPES, RATE, EVENTS = 20, 300, 1500
DATABASES, SECONDS = 50, 30
QUEUE = "slots"
SCHEMA = """
    CREATE TABLE sunk (event_id uuid);
    CREATE FUNCTION sink(event jsonb) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN INSERT INTO sunk VALUES ((event ->> 'event_id')::uuid); END $$"""


def sleep_until(moment: float) -> None:
    time.sleep(max(0.0, moment - time.monotonic()))


def cpu_per_event(pg: Postgres, relays: int) -> float:
    """Microseconds of all workers. One relay takes every event type, or each of many takes one."""
    def write(events: int) -> float:
        session.execute("TRUNCATE sunk")
        start = time.monotonic()
        for number in range(events):
            sleep_until(start + number / RATE)
            session.execute("SELECT outbox.emit(%s, '{}')", (f"e{number % TYPES}",))
        wait_until(lambda: pg.value("SELECT count(*) FROM sunk", dbname="fanout") == events)
        return float(sum(map(time_on_cpu, pg.pids("outbox_relay %"))))

    pg.execute("CREATE DATABASE fanout")
    with pg.connect("fanout") as session:
        session.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');" + SCHEMA)
        for number in range(relays):
            options = {"handler": "sink", "event_types": f"e{number}" if relays > 1 else "*"}
            session.execute("SELECT outbox.create_relay(%s, %s)", (f"r{number}", json.dumps(options)))
        before = write(RATE)
        after = write(EVENTS)
    pg.execute("DROP DATABASE fanout")
    return (after - before) / EVENTS * 1e6


def delays(pg: Postgres, broker: Broker) -> list[float]:
    """Seconds from capture to the consumer, with one event per second in each database."""
    def write() -> None:
        start = time.monotonic()
        for number in range(DATABASES * SECONDS):
            sleep_until(start + number / DATABASES)
            sessions[number % DATABASES].execute("SELECT outbox.emit('t', '{}')")

    names = [f"tenant_{number}" for number in range(DATABASES)]
    for name in names:
        pg.execute(f"CREATE DATABASE {name}")
        pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.alter_relay('default', '{"exchange": "outbox"}')""", dbname=name)
    broker.declare(QUEUE)
    found: dict[str, float] = {}
    with ExitStack() as stack:
        sessions = [stack.enter_context(pg.connect(name)) for name in names]
        channel = stack.enter_context(broker.connect()).channel()
        writer = threading.Thread(target=write)
        writer.start()
        for method, properties, _ in channel.consume(QUEUE, auto_ack=True, inactivity_timeout=60):
            assert method and properties.message_id not in found, "an event is missing, or came twice"
            found[properties.message_id] = time.time() - int(properties.headers["outbox-id"]) / 1e6
            if len(found) == DATABASES * SECONDS:
                break
        writer.join()
    for name in names:
        pg.execute(f"DROP DATABASE {name}")
    broker.delete(queues=[QUEUE])
    return list(found.values())


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    settings = dict(pg.settings)
    pg.set(max_worker_processes=32)
    pg.restart()
    one, many = (median(column) for column in zip(*((cpu_per_event(pg, 1), cpu_per_event(pg, TYPES)) for _ in range(rounds))))
    print(f"Workers' CPU per event at {RATE} events/s, medians of {rounds} alternating rounds\n")
    print(f"| One handler relay | {TYPES} with one event type each | Ratio |\n|---:|---:|---:|")
    print(f"| {one:,.0f} µs | {many:,.0f} µs | {many / one:.2f} |\n", flush=True)

    pg.set(max_worker_processes=8, outbox_relay__amqp_url=broker.url(),
           outbox_relay__databases=",".join(f"tenant_{number}" for number in range(DATABASES)))
    pg.restart()
    seconds = delays(pg, broker)
    print(f"{DATABASES} databases with max_worker_processes = 8, one event per second each for {SECONDS} s\n")
    print("| Delivered | Median delay | p99 | Longest |\n|---:|---:|---:|---:|")
    p99 = quantiles(seconds, n=100)[-1]
    print(f"| {len(seconds):,} | {median(seconds):.2f} s | {p99:.2f} s | {max(seconds):.2f} s |\n", flush=True)
    pg.settings = settings
    pg.restart()
