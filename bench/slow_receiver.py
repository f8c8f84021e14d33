"""What a webhook's backlog costs if the receiver is slower than the lane, which then stores each delivery."""

import json
import time
from contextlib import closing
from statistics import median

from cost import time_on_cpu
from harness.postgres import Postgres
from harness.receiver import Receiver, Request
from harness.waiting import wait_until
from webhooks import EMIT, nginx

EVENTS = 10_000
RESPONSE_SECONDS = 0.002
OPTIONS = {"max_in_flight": 8}
DELIVERED = "SELECT delivered FROM outbox.webhooks WHERE name = 'one'"


def answer_slowly(_request: Request) -> int:
    time.sleep(RESPONSE_SECONDS)
    return 204


def drain(pg: Postgres, events: int) -> tuple[float, float]:
    """Per event: bytes of WAL without those of its capture, and microseconds of the lane's CPU."""
    lane = wait_until(lambda: pg.value("SELECT max(pid) FROM outbox.stats() WHERE relay = 'outbox.webhooks'"))
    expected = pg.value(DELIVERED) + events
    with pg.connect(autocommit=False) as session:
        session.execute(EMIT, (1, 0, events))
        wal_before, cpu_before = pg.value("SELECT pg_current_wal_insert_lsn()"), time_on_cpu(lane)
    wait_until(lambda: pg.value(DELIVERED) == expected, 300, interval=0.3)
    wal = float(pg.value("SELECT pg_current_wal_insert_lsn() - %s", (wal_before,)))
    return wal / events, 1e6 * (time_on_cpu(lane) - cpu_before) / events


def run(pg: Postgres, rounds: int) -> None:
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")
    print("| Receiver | WAL per event, bytes | Lane CPU per event, µs |\n|---|---:|---:|")
    with nginx(pg.directory / "fast-receiver") as (fast_url, _), closing(Receiver()) as slow:
        slow.answer = answer_slowly
        for name, url in (("Answers immediately", fast_url), (f"Answers after {1000 * RESPONSE_SECONDS:.0f} ms", slow.url)):
            pg.execute("SELECT outbox.create_webhook('one', %s, %s)", (url, json.dumps(OPTIONS)))
            drain(pg, 100)      # starts the sender, and opens its connections
            wal, cpu = map(median, zip(*(drain(pg, EVENTS) for _ in range(rounds))))
            print(f"| {name} | {wal:,.0f} | {cpu:.0f} |", flush=True)
            pg.execute("SELECT outbox.drop_webhook('one')")
            wait_until(lambda: not pg.value("SELECT count(pid) FROM outbox.stats() WHERE relay = 'outbox.webhooks'"))
