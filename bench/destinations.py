"""Drains a backlog into Apache Kafka and Redis, against bare clients that send the same messages, and RabbitMQ."""

import json
import subprocess
import time
from contextlib import closing
from pathlib import Path
from statistics import median

from backlog import settled, write
from harness.broker import Broker
from harness.destinations import Amqp, Destination, RealKafka, Record, Redis, wait_relay
from harness.kafka_cluster import KafkaCluster
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until

EVENTS = 100_000
WINDOW = 4096
RESET = "DROP TABLE IF EXISTS bench_event; DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay"


def drain(pg: Postgres, destination: Destination, events: int, one_key: bool = False) -> tuple[float, float]:
    """Events per second over an open connection, and the lane's peak memory in MB."""
    pg.execute(RESET + """; SELECT outbox.drop_relay('default');
        CREATE TABLE bench_event (id bigint PRIMARY KEY, name text, body text)""")
    pg.execute("SELECT outbox.track('bench_event', %s)", (json.dumps({"ordering_key": "name"} if one_key else {}),))
    destination.attach(pg, {"max_length": 10_000} if isinstance(destination, Redis) else {}, routing_key=destination.route)
    pg.execute("TRUNCATE bench_event")
    wait_relay(pg, "confirmed = 1")
    memory = PeakMemory(pg.value("SELECT pid FROM outbox.stats()"))
    with pg.connect(autocommit=False) as session:
        write(session, events)
        session.execute("CHECKPOINT")
        started = time.time()
    wait_until(lambda: settled(pg)["r"] >= events + 2, 300, interval=0.25)
    wait_relay(pg, "state = 'idle'")
    return events / (pg.value("SELECT since FROM outbox.stats()").timestamp() - started), memory.finish() / 2 ** 20


def bare(program: Path, destination: RealKafka | Redis, sample: Record) -> float:
    fields = sample.fields | ({"key": sample.key} if isinstance(destination, Redis) else {})
    arguments = [program, destination.protocol, destination.port, EVENTS, WINDOW, destination.route, sample.body.decode(),
                 *(text for field in fields.items() for text in field)]
    return EVENTS / float(subprocess.check_output([str(argument) for argument in arguments]))


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    with closing(Amqp(broker)) as amqp:
        reference = median(drain(pg, amqp, EVENTS)[0] for _ in range(rounds))
    print("| Destination | Events/s | Bare client | Ratio | Times RabbitMQ | One key | Ratio | Memory, MB |"
          " At 10 times the backlog |")
    print(f"|{'---|' * 9}\n| amqp | {reference:,.0f} |{' |' * 7}")
    with closing(KafkaCluster(pg.directory / "kafka", flags=[])) as cluster, closing(Redis(pg.directory)) as redis:
        kafka = RealKafka(cluster.start())
        kafka.host, kafka.port, kafka.needs_login = "127.0.0.1", cluster.nodes[0].ports["OPEN"], False
        redis.client.config_set("appendonly", "no")
        destinations: list[RealKafka | Redis] = [kafka, redis]
        for destination in destinations:
            drain(pg, destination, 1000)
            sample = next(record for record in destination.read(destination.route) if record.key)
            for _ in range(3):  # warms the JVM up
                bare(programs["bare_destinations"], destination, sample)
            results = [(*drain(pg, destination, EVENTS), bare(programs["bare_destinations"], destination, sample),
                        drain(pg, destination, EVENTS, one_key=True)[0]) for _ in range(rounds)]
            rate, memory, floor, one_key = (median(column) for column in zip(*results))
            print(f"| {destination.protocol} | {rate:,.0f} | {floor:,.0f} | {rate / floor:.2f} | {rate / reference:.1f} |"
                  f" {one_key:,.0f} | {one_key / rate:.2f} |"
                  f" {memory:.0f} | {drain(pg, destination, 10 * EVENTS)[1]:.0f} |", flush=True)
    pg.execute(RESET)
