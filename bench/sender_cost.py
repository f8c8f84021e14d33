"""Each destination that has a sender, beside the last release: CPU time, rate, memory and latency."""

import json
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from cost import time_on_cpu
from harness import processes, releases
from harness.destinations import RealKafka, Redis
from harness.kafka_cluster import KafkaCluster
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.receiver import Receiver, Request
from harness.sqs import Moto, Sqs
from harness.waiting import wait_until
from webhooks import nginx, take

SINGLE_EVENTS, PAUSE = 300, 0.02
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


def cpu_with_senders(lane: int) -> float:
    """Seconds, including the threads of the client library."""
    threads = [int(thread.name) for pid in (lane, *processes.senders(lane)) for thread in Path(f"/proc/{pid}/task").iterdir()]
    return float(sum(map(time_on_cpu, threads)))


def drain(pg: Postgres, target: Target) -> tuple[float, float, float]:
    """For the lane and its senders: microseconds of CPU per event, events per second, and peak memory in MB."""
    (lane, confirmed), = pg.execute("SELECT pid, confirmed FROM outbox.stats()")
    with pg.connect(autocommit=False) as session:
        session.execute(EMIT, (target.keys, target.events))
        session.execute("CHECKPOINT")
        cpu_before, started = cpu_with_senders(lane), time.time()
    memory = PeakMemory(lane)
    while not has_confirmed(pg, confirmed + target.events):
        time.sleep(0.2)
    peak = memory.finish() / 2 ** 20
    ended = float(take(target.access_log)[-1][0]) if target.access_log else pg.value("SELECT since FROM outbox.stats()").timestamp()
    return 1e6 * (cpu_with_senders(lane) - cpu_before) / target.events, target.events / (ended - started), peak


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


def with_ratio(released: Sequence[float], current: Sequence[float], digits: int) -> str:
    """The ratio is taken within each round, because the machine's speed drifts."""
    return f"{median(current):,.{digits}f} ({median(new / old for old, new in zip(released, current)):.2f})"


def compare(servers: list[Postgres], target: Target, rounds: int) -> None:
    """Both servers stay up, so that the two sides of a round are close in time."""
    for pg in servers:
        pg.start().execute(INSTALL)
        target.attach(pg)
        pg.execute(EMIT, (1, 1))        # a lane starts with its first event
        wait_until(partial(has_confirmed, pg, 1))
        drain(pg, target)       # the first one warms up
    results = [[figure for pg in servers for figure in drain(pg, target)] for _ in range(2 * rounds)]
    old_cpu, old_rate, old_memory, cpu, rate, memory = zip(*results)
    old_latency, latency = webhook_latencies(servers) if target.access_log else broker_latencies(servers)
    print(f"| {target.name} | {with_ratio(old_cpu, cpu, 1)} | {with_ratio(old_rate, rate, 0)} |"
          f" {with_ratio(old_memory, memory, 0)} | {1000 * latency:.2f} ({latency / old_latency:.2f}) |", flush=True)
    for pg in servers:
        pg.stop()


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
    release = releases.LATEST
    settings = current.settings | {"outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
    with ExitStack() as stack:
        servers = [Postgres(current.directory / name, programs / "pg_config", settings).create()
                   for name, programs in (("released", releases.programs(release)), ("current", current.bin))]
        for server in servers:
            stack.callback(server.remove)
        print(f"Medians of {2 * rounds} alternating rounds, with the ratio to release {release}\n")
        print("| Destination | CPU of lane and sender per event, µs | Events/s | Memory, MB | Latency, ms |")
        print("|---|---:|---:|---:|---:|")
        for target in open_targets(stack, current.directory):
            compare(servers, target, rounds)
