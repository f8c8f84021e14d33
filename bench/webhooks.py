"""Webhooks against a local nginx: one endpoint with a transform and in batches, and 10,000 endpoints of which 100 hang."""

import itertools
import json
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median, quantiles

from harness.http_servers import Nginx
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until

EVENTS = 50_000
CONCURRENCY = 8
ENDPOINTS = 10_000
HANGING = 100
RATE = 2000     # events per second, in transactions of
BURST = 10
PERIOD = 20     # seconds

ACCESS_LOG = "log_format brief '$msec $http_webhook_id $content_length'; access_log access.log brief buffer=64k flush=100ms;"
EMIT = ("SELECT count(outbox.emit('t', to_jsonb(repeat('x', 450)), 'thing', i::text, workspace_id => mod(i * 7919, %s)::text))"
        " FROM generate_series(%s::int8, %s::int8 - 1) AS i")
TRANSFORM = """
    CREATE FUNCTION shape(event jsonb, destination text) RETURNS jsonb LANGUAGE sql
    RETURN jsonb_build_object('type', event -> 'event_type', 'id', event -> 'entity_id', 'to', destination,
                              'data', event -> 'payload')"""
SIZE = "SELECT sum(pg_total_relation_size(oid)) / 2 ^ 20 FROM pg_class WHERE relname LIKE 'webhook%' AND relkind = 'r'"


@contextmanager
def nginx(directory: Path) -> Iterator[tuple[str, Path]]:
    """Yields its URL and its access log."""
    with Nginx(directory, "return 204;", ACCESS_LOG) as server:
        yield f"{server.url}/", directory / "access.log"


def take(log: Path) -> list[list[str]]:
    time.sleep(0.3)     # nginx buffers its log
    lines = log.read_text(encoding="ascii").splitlines()
    log.write_bytes(b"")
    return [line.split() for line in lines]


def rate(pg: Postgres, url: str, log: Path, options: dict[str, object]) -> tuple[float, str]:
    """Events per second, and the size of a body."""
    options = {"critical": True, "max_in_flight": CONCURRENCY} | options
    pg.execute("SELECT outbox.create_webhook('one', %s, %s)", (url, json.dumps(options)))
    pg.execute(EMIT, (1, 0, EVENTS))
    began = time.time()
    wait_until(lambda: pg.value("SELECT delivered FROM outbox.webhooks WHERE name = 'one'") == EVENTS, 300, interval=0.3)
    ended, _, size = take(log)[-1]
    pg.execute("SELECT outbox.drop_webhook('one')")
    return EVENTS / (float(ended) - began), size


def throughput(pg: Postgres, url: str, log: Path, bare: Path, rounds: int) -> None:
    pg.execute(TRANSFORM)
    pg.execute("SELECT outbox.create_webhook('idle', %s, %s)", (url, '{"event_types": "none"}'))     # keeps the worker running
    ours, transformed, batched, theirs = [], [], [], []
    for _ in range(rounds):
        plain, size = rate(pg, url, log, {})
        ours.append(plain)
        transformed.append(rate(pg, url, log, {"transform": "public.shape"})[0])
        batched.append(rate(pg, url, log, {"body": "batch", "batch_events": 100})[0])
        theirs.append(float(subprocess.check_output([bare, url, str(EVENTS), size, str(CONCURRENCY)])))
        take(log)
    print(f"One endpoint, {CONCURRENCY} connections, {size} bytes: {median(ours):,.0f} requests/s;"
          f" bare libcurl {median(theirs):,.0f}; ratio {median(ours) / median(theirs):.2f}")
    print(f"With a transform: {median(transformed):,.0f} requests/s; ratio {median(transformed) / median(ours):.2f}")
    print(f"In batches of 100: {median(batched):,.0f} events/s; ratio {median(batched) / median(ours):.2f}\n", flush=True)
    pg.execute("SELECT outbox.drop_webhook('idle')")
    pg.execute("VACUUM FULL outbox.webhook_delivery")       # the next part measures the tables' size


def steady_load(pg: Postgres, log: Path, numbers: Iterator[int]) -> list[float]:
    """Milliseconds from capture, which is in the UUIDv7, to nginx."""
    with pg.connect() as session:
        began = time.monotonic()
        for burst, first in zip(range(PERIOD * RATE // BURST), numbers):
            time.sleep(max(0.0, began + burst * BURST / RATE - time.monotonic()))
            session.execute(EMIT, (ENDPOINTS, first, first + BURST))
    return [1000 * float(at) - int(uuid[:8] + uuid[9:13], 16) for at, uuid, _ in take(log)]


def tenants(pg: Postgres, url: str, log: Path) -> None:
    pg.execute("SELECT count(outbox.create_webhook(i::text, %s || i, jsonb_build_object('workspace_id', i)))"
               " FROM generate_series(0, %s - 1) AS i", (url, ENDPOINTS))
    wait_until(lambda: not pg.execute("TABLE outbox.webhook_change LIMIT 1"))
    memory = PeakMemory(pg.value("SELECT pid FROM outbox.stats() WHERE relay = 'outbox.webhooks'"))
    numbers = itertools.count(step=BURST)
    print("| Seconds | Hanging | Delivered | Median | p99 | Peak memory | Tables |\n|---:|---:|---:|---:|---:|---:|---:|")
    with socket.create_server(("127.0.0.1", 0), backlog=4096) as silent:
        for period, hanging in enumerate([0] * 3 + [HANGING] * 4, 1):
            if period == 4:
                pg.execute("SELECT outbox.alter_webhook(i::text, jsonb_build_object('url', %s::text))"
                           " FROM generate_series(1, %s) i",
                           (f"http://127.0.0.1:{silent.getsockname()[1]}/", hanging))
            latencies = steady_load(pg, log, numbers)
            print(f"| {period * PERIOD} | {hanging} | {len(latencies):,} | {median(latencies):.0f} ms |"
                  f" {quantiles(latencies, n=100)[98]:.0f} ms | {memory.peak / 2**20:.0f} MB | {pg.value(SIZE):.1f} MB |",
                  flush=True)
        memory.finish()
        pg.execute("SELECT outbox.drop_webhook(name) FROM outbox.webhook")


def run(pg: Postgres, programs: dict[str, Path], rounds: int) -> None:
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1", outbox_relay__amqp_url="", autovacuum="on")
    with nginx(pg.directory / "nginx") as (url, log):
        throughput(pg, url, log, programs["bare_http"], rounds)
        tenants(pg, url, log)
    pg.set(autovacuum="off")
