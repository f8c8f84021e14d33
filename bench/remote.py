"""Pulling an outbox table from a second server into RabbitMQ, against the poller with confirms on the same table."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median, quantiles

import kept
from harness import sources
from harness.broker import Broker
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until
from latency import consuming
from methods import HERE, daemon

BACKLOG = 20_000
POLLER_BACKLOG = 5_000
RATE, EVENTS = 50, 500
QUEUE = "bench_default"
INSERT = """
    INSERT INTO classic_outbox (event_type, entity_type, entity_id, payload, initiator_id)
    SELECT 'thing.created', 'thing', i::text, to_jsonb(repeat('x', 450)), i::text FROM generate_series(%s::int, %s) AS i"""


@contextmanager
def pull(pg: Postgres, source: Postgres, broker: Broker) -> Iterator[None]:
    sources.adopt(pg, "remote.classic_outbox")
    yield
    pg.execute("SELECT outbox.untrack('remote.classic_outbox')")
    wait_until(lambda: not pg.pids("outbox_relay pull"))


@contextmanager
def poller(pg: Postgres, source: Postgres, broker: Broker) -> Iterator[None]:
    with daemon(sys.executable, HERE / "poller.py", source.dsn(), broker.url(), "--confirms"):
        yield


METHODS = {"outbox_relay": (pull, BACKLOG), "poller, confirms": (poller, POLLER_BACKLOG)}


def reset(source: Postgres, broker: Broker, rows: int) -> None:
    broker.delete(queues=[QUEUE])
    broker.declare(QUEUE)
    source.execute("TRUNCATE classic_outbox")
    source.execute(INSERT, (1, rows))
    source.execute("VACUUM ANALYZE classic_outbox")


def drain_rate(pg: Postgres, source: Postgres, broker: Broker, method: str) -> float:
    """From the first message in the queue to the last, so that starting a process does not count."""
    start, rows = METHODS[method]
    reset(source, broker, rows)
    with broker.connect() as connection, start(pg, source, broker):
        channel = connection.channel()

        def depth() -> int:
            return int(channel.queue_declare(QUEUE, passive=True).method.message_count)

        first = wait_until(depth, 60, interval=0.02)
        began = time.monotonic()
        wait_until(lambda: depth() >= rows, 300, interval=0.05)
        return float((rows - first) / (time.monotonic() - began))


def latencies(pg: Postgres, source: Postgres, broker: Broker, method: str, consumer: Path) -> list[float]:
    """Milliseconds from before the INSERT to the consumer."""
    reset(source, broker, 0)
    sent = {}
    with METHODS[method][0](pg, source, broker), consuming(broker, consumer, EVENTS) as arrivals, source.connect() as session:
        start = time.time() + 1
        for number in range(EVENTS):
            time.sleep(max(0.0, start + number / RATE - time.time()))
            now = time.time()
            for event_id, in session.execute(INSERT + " RETURNING event_id::text", (number, number)):
                sent[event_id] = sent[str(number)] = now        # the poller sends initiator_id as the message_id
        return [arrived / 1000 - sent[message] * 1000 for message, arrived in arrivals().items()]


def idle_queries(pg: Postgres, source: Postgres, broker: Broker) -> float:
    """Reads of the table per second, as the source logs them."""
    seconds = 10
    source.execute("ALTER ROLE plane SET log_statement = 'all'")
    with pull(pg, source, broker):
        time.sleep(3)
        before = source.log_text().count(" AS source WHERE ")
        time.sleep(seconds)
        count = source.log_text().count(" AS source WHERE ") - before
    source.execute("ALTER ROLE plane RESET log_statement")
    return float(count / seconds)


def peak_memory(pg: Postgres, source: Postgres, broker: Broker, rows: int) -> float:
    """Of the pull's worker, in MB."""
    reset(source, broker, rows)
    with pull(pg, source, broker):
        memory = PeakMemory(wait_until(lambda: pg.pids("outbox_relay pull"), interval=0.01)[0])
        sources.wait_pull(pg, f"pulled >= {rows}", 600)
        memory.finish()
    pg.execute("CALL outbox.drain_destination('relay', 'default', '10 minutes')")
    return float(memory.peak / 2**20)


def measure(pg: Postgres, source: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    rates = [[drain_rate(pg, source, broker, method) for method in METHODS] for _ in range(rounds)]
    ours, theirs = (median(pair[side] for pair in rates) for side in (0, 1))
    print(f"Pulling from a second server, with fsync on; medians of {rounds} alternating rounds\n")
    print(f"| Method | Backlog, events/s | Median latency at {RATE} events/s | p99 |\n|---|---:|---:|---:|")
    for method, rate in zip(METHODS, (ours, theirs)):
        delays = latencies(pg, source, broker, method, programs["bare_consumer"])
        print(f"| {method} | {rate:,.0f} | {median(delays):.0f} ms | {quantiles(delays, n=100)[98]:.0f} ms |", flush=True)
    print(f"\nRatio of the rates: {ours / theirs:.1f}. Idle: {idle_queries(pg, source, broker):.1f} reads/s.", flush=True)
    for rows in BACKLOG, 10 * BACKLOG:
        print(f"Worker memory with a backlog of {rows:,}: {peak_memory(pg, source, broker, rows):.1f} MB", flush=True)


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    settings = {"shared_preload_libraries": "", "fsync": "on", "shared_buffers": "256MB"}
    source = Postgres(pg.directory.parent / "source", pg.bin / "pg_config", settings).create()
    try:
        sources.open_source(source)
        sources.as_owner(source, (HERE / "classic_outbox.sql").read_text(encoding="utf-8"))
        sources.as_owner(source, "CREATE INDEX ON classic_outbox (id) WHERE processed_at IS NULL")
        sources.import_tables(pg, source.port)
        pg.set(fsync="on", outbox_relay__amqp_url=broker.url())
        measure(pg, source, broker, programs, rounds)
    finally:
        source.remove()
    pg.set(fsync="off", outbox_relay__amqp_url="")
    broker.delete(queues=[QUEUE])
    print()
    kept.run(pg, broker, programs, rounds)
