"""What sending from a separate process costs: each destination beside release 1.3, which sent from the lane."""

import json
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from typing import NamedTuple

from harness import releases
from harness.destinations import RealKafka, Redis
from harness.kafka_cluster import KafkaCluster
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.receiver import Receiver, Request
from harness.sqs import Moto, Sqs
from harness.waiting import wait_until
from slots import sleep_until
from webhooks import nginx, take

SINGLE_EVENTS, PAUSE = 300, 0.02
DATABASES, SECONDS = 50, 15
EMIT = "SELECT count(outbox.emit('t', to_jsonb(repeat('x', 450)), 'thing', mod(i, %s)::text)) FROM generate_series(1, %s) AS i"
INSTALL = "DROP EXTENSION IF EXISTS outbox_relay CASCADE; CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default')"
CREATE_WEBHOOK = "SELECT outbox.create_webhook('a', %s)"


class Target(NamedTuple):
    name: str
    attach: Callable[[Postgres], object]
    events: int
    keys: int = 1_000_000
    access_log: Path | None = None      # a webhook lane is idle while its requests are still in flight


def has_confirmed(pg: Postgres, events: int) -> bool:
    return bool(pg.value("SELECT bool_and(confirmed >= %s AND state = 'idle') FROM outbox.stats()", (events,)))


def confirm_delay(pg: Postgres) -> float:
    """Seconds from the commit of one event to its confirm, so it includes the way back from the sender."""
    def total() -> float:
        return float(pg.value("SELECT commit_delay_sum FROM outbox.delay_stats()"))

    before = total()
    pg.execute(EMIT, (1, 1))
    time.sleep(PAUSE)
    return float(wait_until(lambda: total() - before))


def drain(pg: Postgres, target: Target) -> tuple[float, float]:
    """Events per second, and the peak memory of the lane and its senders in MB."""
    (lane, confirmed), = pg.execute("SELECT pid, confirmed FROM outbox.stats()")
    with pg.connect(autocommit=False) as session:
        session.execute(EMIT, (target.keys, target.events))
        session.execute("CHECKPOINT")
        started = time.time()
    memory = PeakMemory(lane)
    while not has_confirmed(pg, confirmed + target.events):
        time.sleep(0.2)
    peak = memory.finish() / 2 ** 20
    ended = float(take(target.access_log)[-1][0]) if target.access_log else pg.value("SELECT since FROM outbox.stats()").timestamp()
    return target.events / (ended - started), peak


def webhook_latencies(servers: list[Postgres]) -> list[float]:
    """Median seconds from the capture to the receiver."""
    with closing(Receiver()) as receiver:
        for number, pg in enumerate(servers):
            pg.execute("SELECT outbox.drop_webhook('a')")
            pg.execute(CREATE_WEBHOOK, (f"{receiver.url}/{number}",))
        for pg in servers * SINGLE_EVENTS:
            pg.execute(EMIT, (1, 1))
            time.sleep(PAUSE)
        requests = receiver.wait(len(servers) * SINGLE_EVENTS)
    return [median(delay_of(request) for request in requests if request.path == f"/{number}") for number in range(len(servers))]


def broker_latencies(servers: list[Postgres]) -> list[float]:
    return [median(delays) for delays in zip(*([confirm_delay(pg) for pg in servers] for _ in range(SINGLE_EVENTS)))]


def delay_of(request: Request) -> float:
    return float(request.at - int(request.json["id"]) / 1e6)


def compare(servers: list[Postgres], target: Target, rounds: int) -> None:
    """Both servers stay up, so that the two sides of a round are close in time."""
    for pg in servers:
        pg.start().execute(INSTALL)
        target.attach(pg)
        drain(pg, target)       # the first one warms up
    results = [[figure for pg in servers for figure in drain(pg, target)] for _ in range(2 * rounds)]
    old_rate, old_memory, rate, memory = map(median, zip(*results))
    ratios = sorted(new / old for old, _, new, _ in results)
    old_latency, latency = webhook_latencies(servers) if target.access_log else broker_latencies(servers)
    print(f"| {target.name} | {old_rate:,.0f} | {rate:,.0f} | {median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}) |"
          f" {1000 * old_latency:.2f} | {1000 * latency:.2f} | {old_memory:.0f} | {memory:.0f} |", flush=True)
    for pg in servers:
        pg.stop()


def create_tenants(pg: Postgres, url: str) -> list[str]:
    pg.set(max_worker_processes=8)
    pg.start().execute("DROP EXTENSION IF EXISTS outbox_relay CASCADE")
    names = [f"tenant_{number}" for number in range(DATABASES)]
    for name in names:
        pg.execute(f"CREATE DATABASE {name}")
        pg.execute(INSTALL, dbname=name)
        pg.execute(CREATE_WEBHOOK, (url,), dbname=name)
    pg.stop()
    return names


def delay_with_turns(pg: Postgres, names: list[str], receiver: Receiver) -> float:
    """Median seconds from the capture to the receiver, with one event per second in each database."""
    pg.start()
    receiver.requests.clear()
    with ExitStack() as stack:
        sessions = [stack.enter_context(pg.connect(name)) for name in names]
        start = time.monotonic()
        for number in range(DATABASES * SECONDS):
            sleep_until(start + number / DATABASES)
            sessions[number % DATABASES].execute("SELECT outbox.emit('t', '{}')")
        delay = median(map(delay_of, receiver.wait(DATABASES * SECONDS)))
    pg.stop()
    return delay


def accept_batch(request: Request) -> tuple[int, dict[str, str], bytes] | None:
    """moto would be the limit on both sides."""
    accepted = [{"Id": entry["Id"]} for entry in request.json.get("Entries", [])]
    return (200, {}, json.dumps({"Successful": accepted}).encode()) if accepted else None


def open_targets(stack: ExitStack, directory: Path) -> list[Target]:
    url, log = stack.enter_context(nginx(directory / "sender-nginx"))
    cluster = stack.enter_context(closing(KafkaCluster(directory / "sender-kafka", flags=[])))
    kafka = RealKafka(cluster.start())
    kafka.host, kafka.port, kafka.needs_login = "127.0.0.1", cluster.nodes[0].ports["OPEN"], False
    redis = stack.enter_context(closing(Redis(directory)))
    redis.client.config_set("appendonly", "no")
    sqs = stack.enter_context(closing(Sqs(stack.enter_context(closing(Moto(directory))), fifo=False)))

    def answer(request: Request) -> object:
        sqs.gateway.requests.clear()
        return accept_batch(request) or sqs.forward(request)

    sqs.gateway.answer = answer

    def to_redis(pg: Postgres) -> None:
        redis.attach(pg, {"max_length": 10_000})

    return [Target("Webhook", lambda pg: pg.execute(CREATE_WEBHOOK, (url,)), 15_000, access_log=log),
            Target("Redis", to_redis, 50_000), Target("Redis, one key", to_redis, 50_000, keys=1),
            Target("Kafka", kafka.attach, 50_000), Target("Kafka, one key", kafka.attach, 50_000, keys=1),
            Target("SQS", sqs.attach, 10_000)]


def run(current: Postgres, rounds: int) -> None:
    settings = current.settings | {"outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
    with ExitStack() as stack:
        servers = [Postgres(current.directory / name, programs / "pg_config", settings).create()
                   for name, programs in (("released", releases.programs("1.3")), ("current", current.bin))]
        for server in servers:
            stack.callback(server.remove)
        print(f"Release 1.3 and this build, medians of {2 * rounds} alternating rounds\n")
        print("| Destination | Events/s in 1.3 | Now | Ratio | Latency in 1.3, ms | Now | Memory in 1.3, MB | Now |")
        print("|---|" + "---:|" * 7)
        with ExitStack() as destinations:
            for target in open_targets(destinations, current.directory):
                compare(servers, target, rounds)
        receiver = stack.enter_context(closing(Receiver()))
        tenants = [create_tenants(server, receiver.url) for server in servers]
        delays = [[delay_with_turns(server, names, receiver) for server, names in zip(servers, tenants)] for _ in range(rounds)]
        old, new = map(median, zip(*delays))
        print(f"\n{DATABASES} databases with a webhook each take turns: median delay {old:.2f} s in 1.3, and {new:.2f} s now\n")
