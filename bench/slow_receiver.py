"""What a webhook's backlog costs if the receiver is slower than the lane."""

import json
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from statistics import median

from cost import time_on_cpu
from harness import releases
from harness.http_servers import OpenSearch
from harness.pages import examples
from harness.postgres import Postgres
from harness.receiver import Receiver, Request
from harness.waiting import wait_until
from sender_cost import INSTALL, with_ratio
from webhooks import nginx

EVENTS = 20_000
RESPONSE_SECONDS = 0.002
PLAIN = "SELECT outbox.create_webhook('one', '{url}', '{options}')"
EMIT = "SELECT count(outbox.emit('t', to_jsonb(repeat('x', 450)), 'thing', i::text)) FROM generate_series(1, %s) AS i"
INSERT = "INSERT INTO issues SELECT nextval('issue'), repeat('x', 50) FROM generate_series(1, %s)"
DELIVERED = "SELECT delivered FROM outbox.webhooks"


def answer_slowly(_request: Request) -> int:
    time.sleep(RESPONSE_SECONDS)
    return 204


def drain(pg: Postgres, write: str, events: int) -> tuple[float, float]:
    """Per event: bytes of WAL without those of its capture, and microseconds of the lane's CPU."""
    lane = wait_until(lambda: pg.value("SELECT max(pid) FROM outbox.stats() WHERE relay = 'outbox.webhooks'"))
    expected = pg.value(DELIVERED) + events
    pg.execute("VACUUM outbox.webhook_delivery, outbox.webhook_deferred")
    with pg.connect(autocommit=False) as session:
        session.execute(write, (events,))
        cpu_before = time_on_cpu(lane)
    wal_before = pg.value("SELECT pg_current_wal_insert_lsn()")
    wait_until(lambda: pg.value(DELIVERED) == expected, 300, interval=0.3)
    wal = float(pg.value("SELECT pg_current_wal_insert_lsn() - %s", (wal_before,)))
    return wal / events, 1e6 * (time_on_cpu(lane) - cpu_before) / events


def bulk_recipe(url: str, is_released: bool) -> str:
    """The guide's statements. The release does not know the option that reads a status per item."""
    table, bulk = examples("how-to/search-index.md")
    bulk = bulk.replace("http://localhost:9200", url).replace("/issues/", f"/issues-{int(is_released)}/")
    return str("CREATE SEQUENCE issue;" + table + (bulk.replace('"items_member": "items",', "") if is_released else bulk))


def compare(servers: list[Postgres], name: str, create: Callable[[bool], str], write: str, rounds: int) -> None:
    for pg, is_released in zip(servers, (True, False)):
        pg.execute(INSTALL)
        pg.execute(create(is_released))
        drain(pg, write, 100)       # starts the sender, and opens its connections
    old_wal, old_cpu, wal, cpu = zip(*([figure for pg in servers for figure in drain(pg, write, EVENTS)] for _ in range(rounds)))
    print(f"| {name} | {median(wal):,.0f} | {with_ratio(old_cpu, cpu, 1)} |", flush=True)


def run(current: Postgres, rounds: int) -> None:
    settings = current.settings | {"outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
    with ExitStack() as stack:
        servers = [Postgres(current.directory / name, programs / "pg_config", settings).create().start()
                   for name, programs in (("released", releases.programs(releases.LATEST)), ("current", current.bin))]
        for server in servers:
            stack.callback(server.remove)
        fast_url, _ = stack.enter_context(nginx(current.directory / "fast-receiver"))
        slow = stack.enter_context(closing(Receiver()))
        slow.answer = answer_slowly
        print(f"Medians of {rounds} alternating bursts of {EVENTS:,} events, with the ratio to release {releases.LATEST}\n")
        print("| Receiver | WAL per event, bytes | Lane CPU per event, µs |\n|---|---:|---:|")
        for name, url in (("Answers immediately", fast_url), (f"Answers after {1000 * RESPONSE_SECONDS:.0f} ms", slow.url)):
            plain = PLAIN.format(url=url, options=json.dumps({"max_in_flight": 8}))
            compare(servers, name, lambda _: plain, EMIT, rounds)
        with OpenSearch(current.directory / "bulk-receiver") as index:
            compare(servers, "OpenSearch, by the guide", lambda is_released: bulk_recipe(index.url, is_released), INSERT, rounds)
